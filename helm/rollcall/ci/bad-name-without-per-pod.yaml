# Must be refused: per-pod host names outside perPod mode.
# refused: at '/device/perPod/hostname': value must be ''
insecure: true
device: {external: loadBalancer, perPod: {hostname: "{pod}.example.com"}}
