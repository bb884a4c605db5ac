# Must be refused: an external traffic policy on a ClusterIP Service.
# refused: at '/api/service/externalTrafficPolicy': value must be ''
insecure: true
api: {service: {externalTrafficPolicy: Local}}
