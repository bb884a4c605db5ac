# Must be refused: an even number of voters.
# refused: at '/replicas': value must be one of 1, 3, 5
insecure: true
replicas: 4
