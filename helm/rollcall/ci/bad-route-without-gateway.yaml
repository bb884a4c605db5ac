# Must be refused: a route without a Gateway.
# refused: at '/device/grpcRoute/parentRefs': minItems: got 0, want 1
insecure: true
device: {grpcRoute: {enabled: true}}
