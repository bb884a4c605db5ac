# Must be refused: a name that is valid for a StatefulSet but not for a Service.
# refused: fullnameOverride: "gate.way" is not a valid Service name. Use lower-case letters, digits and '-', and start with a letter
insecure: true
fullnameOverride: gate.way
