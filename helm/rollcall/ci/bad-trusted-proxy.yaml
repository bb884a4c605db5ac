# Must be refused: an address without a prefix length, where a whole network may have been intended.
# refused: at '/device/trustedProxies/0': '10.0.0.1' does not match pattern '^[0-9a-fA-F.:]+/[0-9]{1,3}$'
insecure: true
device: {trustedProxies: [10.0.0.1]}
