# Must be refused: TLS with neither access rules nor `access.open`.
# refused: access.secretName: access rules are required. Name a Secret that contains access.toml, or set access.open=true to give every client full access
insecure: false
tls: {secretName: nodes}
