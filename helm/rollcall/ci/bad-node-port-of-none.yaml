# Must be refused: a node port outside nodePort mode.
# refused: at '/device/service/nodePort': value must be 0
insecure: true
device: {service: {nodePort: 31401}}
