# A custom affinity, and no persistent volumes.
insecure: true
persistence: {enabled: false}
learners: {replicas: 1}
backup: {enabled: true, existingClaim: backups}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 1
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {app.kubernetes.io/instance: "{{ .Release.Name }}"}}
