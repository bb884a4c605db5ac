# IPv6-only nodes that join an external cluster, with a fixed node port for devices.
insecure: true
bootstrap: false
extraJoin: ["old-0.example.com:7402"]
listenAddress: "[::]"
fullnameOverride: gateway-of-the-east
device: {external: nodePort, service: {nodePort: 31401}}
updateStrategy: OnDelete
preStopTurnSeconds: 0
networkPolicy: {enabled: true, peersFrom: [{ipBlock: {cidr: 10.8.0.0/16}}]}
