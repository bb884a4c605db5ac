# Trusts two CAs while the peer CA is replaced. See docs/kubernetes/operations.md.
access: {secretName: rules}
tls: {certManager: {enabled: true, issuerRef: {name: ours, kind: ClusterIssuer}}}
extraArgs: [--peer-ca=/etc/rollcall-authorities/ca.crt]
extraVolumes: [{name: authorities, secret: {secretName: rollcall-authorities}}]
extraVolumeMounts: [{name: authorities, mountPath: /etc/rollcall-authorities, readOnly: true}]
