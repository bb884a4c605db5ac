# Autoscaled learners: scale up on CPU load, and scale down by one pod every five minutes.
insecure: true
learners: {autoscaled: true}
extraObjects:
  - apiVersion: autoscaling/v2
    kind: HorizontalPodAutoscaler
    metadata: {name: '{{ include "rollcall.name" . }}-learner', namespace: '{{ .Release.Namespace }}'}
    spec:
      scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: '{{ include "rollcall.name" . }}-learner'}
      minReplicas: 1
      maxReplicas: 10
      metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}}]
      behavior: {scaleDown: {policies: [{type: Pods, value: 1, periodSeconds: 300}]}}
