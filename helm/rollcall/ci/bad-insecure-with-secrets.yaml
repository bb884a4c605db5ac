# Must be refused: `insecure` left over from a trial, which would give every TLS client full access.
# refused: at '/tls/secretName': value must be ''
insecure: true
tls: {secretName: nodes}
