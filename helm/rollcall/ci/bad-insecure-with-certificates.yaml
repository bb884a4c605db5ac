# Must be refused: `insecure` together with cert-manager.
# refused: at '/tls/certManager/enabled': value must be false
insecure: true
tls:
  certManager:
    enabled: true
    issuerRef: {name: ours}
