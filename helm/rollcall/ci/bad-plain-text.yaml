# Must be refused: the default values, because running without TLS must be an explicit choice.
# refused: TLS is not configured: set tls.secretName or tls.certManager, and access rules in access.secretName. For a trial on a trusted network, set insecure=true instead
replicas: 3
