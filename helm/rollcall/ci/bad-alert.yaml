# Must be refused: an unknown alert.
# refused: at '/alerts': additional properties 'RollcallEverything' not allowed
insecure: true
alerts: {RollcallEverything: {enabled: true}}
