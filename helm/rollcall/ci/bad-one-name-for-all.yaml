# Must be refused: one host name for all pods in perPod mode.
# refused: at '/device/perPod/hostname': 'devices.example.com' does not match pattern '\\{(pod|index)\\}'
insecure: true
device: {external: perPod, perPod: {hostname: devices.example.com}}
