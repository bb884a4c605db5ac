# Learners that remain members when they stop.
insecure: true
learners: {replicas: 1, leaveOnStop: false}
