# Must be refused: an unknown nested value.
# refused: at '/device/service': additional properties 'ports' not allowed
insecure: true
device: {service: {ports: 7401}}
