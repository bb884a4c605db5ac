# Must be refused: a setting that the chart manages.
# refused: at '/config': additional properties 'join' not allowed
insecure: true
config: {join: "elsewhere:7402"}
