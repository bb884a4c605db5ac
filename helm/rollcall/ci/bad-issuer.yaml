# Must be refused: cert-manager without an issuer.
# refused: at '/tls/certManager/issuerRef': missing property 'name'
insecure: false
access: {open: true}
tls:
  certManager:
    enabled: true
