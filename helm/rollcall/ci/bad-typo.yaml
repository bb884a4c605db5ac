# Must be refused: an unknown value.
# refused: at '': additional properties 'replica' not allowed
insecure: true
replica: 3
