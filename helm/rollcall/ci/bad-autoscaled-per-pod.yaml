# Must be refused: per-pod Services for an unknown number of pods.
# refused: at '/learners/autoscaled': value must be false
insecure: true
learners: {autoscaled: true}
device: {external: perPod, perPod: {hostname: "{pod}.example.com"}}
