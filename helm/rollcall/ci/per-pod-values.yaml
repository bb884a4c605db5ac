# An external host name for each voter and learner.
insecure: true
device:
  external: perPod
  service: {externalTrafficPolicy: Local}
  perPod:
    hostname: "{pod}.devices.example.com"
    annotations: {external-dns.alpha.kubernetes.io/hostname: "{hostname}"}
learners: {replicas: 1}
monitoring: {podMonitor: {enabled: true, labels: {release: kps}}, rules: {enabled: true}}
