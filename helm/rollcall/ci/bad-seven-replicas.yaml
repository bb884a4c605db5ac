# Must be refused: more than five voters.
# refused: at '/replicas': value must be one of 1, 3, 5
insecure: true
replicas: 7
