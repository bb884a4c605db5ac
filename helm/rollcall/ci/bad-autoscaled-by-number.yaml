# Must be refused: both a fixed number of learners and an autoscaler.
# refused: at '/learners/replicas': value must be 0
insecure: true
learners: {autoscaled: true, replicas: 2}
