# Per-pod host names based on the pod's ordinal.
insecure: true
device:
  external: perPod
  trustedProxies: [10.255.0.0/24]
  perPod: {hostname: "phones-{index}.example.com", annotations: {note: "{pod} is {hostname}, number {index}"}}
