# Must be refused: bootstrapping with nodes outside the release.
# refused: at '/bootstrap': value must be false
insecure: true
extraJoin: ["elsewhere:7402"]
