# Must be refused: a renewal so late that the expiry alert would fire first.
# refused: tls.certManager.renewBefore: 240h is too short, because the RollcallCertExpires alert fires 14 days before expiry. Increase it, or lower alerts.RollcallCertExpires.days
access: {open: true}
tls:
  certManager:
    enabled: true
    issuerRef: {name: our-authority}
    renewBefore: 240h
monitoring: {rules: {enabled: true}}
