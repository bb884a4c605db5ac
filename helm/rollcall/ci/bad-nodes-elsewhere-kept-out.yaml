# Must be refused: a NetworkPolicy that would block the nodes in `extraJoin`.
# refused: at '/networkPolicy/peersFrom': minItems: got 0, want 1
insecure: true
bootstrap: false
extraJoin: ["old-0.example.com:7402"]
networkPolicy: {enabled: true}
