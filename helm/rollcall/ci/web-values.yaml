# Browsers as callers and devices, through an Ingress and a Gateway, with plaintext nodes.
insecure: true
mqtt: {enabled: true}
sekiro: {enabled: true}
api:
  ingress: {enabled: true, hosts: [api.example.com], annotations: {nginx.ingress.kubernetes.io/proxy-read-timeout: "7200"}}
  grpcRoute: {enabled: true, parentRefs: [{name: edge}], hostnames: [grpc.example.com]}
  httpRoute: {enabled: true, parentRefs: [{name: edge}], hostnames: [api.example.com]}
device:
  ingress: {enabled: true, className: nginx, hosts: [devices.example.com]}
  websocket:
    ingress: {enabled: true, className: nginx, hosts: [devices.example.com], tls: [{secretName: devices, hosts: [devices.example.com]}]}
    httpRoute: {enabled: true, parentRefs: [{name: edge}], hostnames: [devices.example.com]}
    serviceAnnotations: {note: web}
