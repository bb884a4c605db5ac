# Must be refused: an Ingress that would match every host.
# refused: at '/api/ingress/hosts': minItems: got 0, want 1
insecure: true
api: {ingress: {enabled: true}}
