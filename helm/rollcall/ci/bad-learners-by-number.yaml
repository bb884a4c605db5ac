# Must be refused: a learner and a voter that would share a host name.
# refused: device.perPod.hostname: must contain {pod} when there are learners, because learners and voters share the same {index} values
insecure: true
device: {external: perPod, perPod: {hostname: "{index}.example.com"}}
learners: {replicas: 1}
