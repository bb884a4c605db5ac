# Must be refused: a probe with a custom handler.
# refused: at '/livenessProbe': 'not' failed
insecure: true
livenessProbe: {exec: {command: ["true"]}}
