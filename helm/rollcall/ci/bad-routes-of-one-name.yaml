# Must be refused: two kinds of route for one host name, of which a Gateway would ignore one.
# refused: api.httpRoute.hostnames: a Gateway accepts only one kind of route per host name. Give the HTTPRoute and the GRPCRoute different host names
insecure: true
api:
  grpcRoute: {enabled: true, parentRefs: [{name: edge}], hostnames: [api.example.com]}
  httpRoute: {enabled: true, parentRefs: [{name: edge}], hostnames: [www.example.com, api.example.com]}
