# Must be refused: both cert-manager and an existing Secret.
# refused: at '/tls/secretName': value must be ''
insecure: false
access: {open: true}
tls:
  secretName: made-by-hand
  certManager:
    enabled: true
    issuerRef: {name: ours}
