# Must be refused: an unknown node setting.
# refused: at '/config': additional properties 'log_levle' not allowed
insecure: true
config: {log_levle: debug}
