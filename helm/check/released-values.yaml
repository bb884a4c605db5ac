# The first release's defaults, which an upgrade with --reuse-values carries over. Do not edit them.
nameOverride: ""
fullnameOverride: ""
commonLabels: {}
commonAnnotations: {}
global:
  imageRegistry: ""
image:
  repository: localhost/rollcall
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
replicas: 3
bootstrap: true
extraJoin: []
scaleDown: ask
config:
  log_format: json
drainGraceSeconds: 30
clusterDomain: cluster.local
listenAddress: 0.0.0.0
insecure: false
access:
  secretName: ""
  tokenSecretName: ""
  open: false
tls:
  secretName: ""
  peerSecretName: ""
  clientCaSecretName: ""
  certManager:
    enabled: false
    issuerRef: {}
    dnsNames: []
    duration: 2160h
    renewBefore: 720h
learners:
  replicas: 0
  autoscaled: false
  leaveOnStop: true
  resources: {}
  persistence:
    size: ""
    storageClassName: ""
  nodeSelector: {}
  tolerations: []
  podLabels: {}
  podAnnotations: {}
  maxUnavailable: 1
  updateStrategy: RollingUpdate
api:
  service:
    type: ClusterIP
    port: 7400
    appProtocol: kubernetes.io/h2c
    annotations: {}
    trafficDistribution: ""
    ipFamilyPolicy: ""
    externalTrafficPolicy: ""
    loadBalancerClass: ""
    loadBalancerSourceRanges: []
  trustedProxies: []
  ingress:
    enabled: false
    className: ""
    annotations: {}
    hosts: []
    tls: []
  grpcRoute:
    enabled: false
    annotations: {}
    parentRefs: []
    hostnames: []
device:
  external: none
  service:
    port: 7401
    appProtocol: kubernetes.io/h2c
    annotations: {}
    ipFamilyPolicy: ""
    nodePort: 0
    externalTrafficPolicy: ""
    loadBalancerClass: ""
    loadBalancerSourceRanges: []
  trustedProxies: []
  perPod:
    hostname: ""
    annotations: {}
  ingress:
    enabled: false
    className: ""
    annotations: {}
    hosts: []
    tls: []
  grpcRoute:
    enabled: false
    annotations: {}
    parentRefs: []
    hostnames: []
persistence:
  size: 8Gi
  storageClassName: ""
  annotations: {}
  whenDeleted: Retain
  whenScaled: Retain
resources:
  requests:
    cpu: 250m
    memory: 256Mi
podLabels: {}
podAnnotations: {}
priorityClassName: ""
hostAntiAffinity: required
zoneSpread: ScheduleAnyway
zoneKey: topology.kubernetes.io/zone
nodeSelector: {}
tolerations: []
nodeAffinity: {}
topologySpreadConstraints: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
updateStrategy: RollingUpdate
minReadySeconds: 10
preStopTurnSeconds: 600
preStopSleepSeconds: 5
terminationGracePeriodSeconds: 0
podDisruptionBudget:
  enabled: true
  unhealthyPodEvictionPolicy: IfHealthyBudget
startupProbe:
  periodSeconds: 2
  failureThreshold: 300
livenessProbe:
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  periodSeconds: 5
  timeoutSeconds: 2
  failureThreshold: 2
serviceAccount:
  create: true
  name: ""
  annotations: {}
networkPolicy:
  enabled: false
  peersFrom: []
  apiFrom: []
  deviceFrom: []
  metricsFrom: []
monitoring:
  serviceMonitor:
    enabled: false
    labels: {}
    interval: ""
    scrapeTimeout: ""
    metricRelabelings: []
  podMonitor:
    enabled: false
    labels: {}
    interval: ""
    scrapeTimeout: ""
    metricRelabelings: []
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}
  rules:
    enabled: false
    labels: {}
    alertLabels: {}
    runbookUrl: node/docs/operating.md#{alert}
    extraGroups: []
alerts:
  RollcallNoLeader: {enabled: true, for: 1m, severity: critical}
  RollcallFailureToleranceZero: {enabled: true, for: 5m, severity: warning}
  RollcallLeaderFlapping: {enabled: true, for: 0m, severity: warning, changes: 3}
  RollcallApplyLag: {enabled: true, for: 2m, severity: warning, entries: 1000}
  RollcallLeaseAtRisk: {enabled: true, for: 5m, severity: warning, seconds: 1}
  RollcallNodeDown: {enabled: true, for: 3m, severity: warning}
  RollcallNodeNotReady: {enabled: true, for: 5m, severity: warning}
  RollcallPeerLinkDown: {enabled: true, for: 2m, severity: warning}
  RollcallFsyncSlow: {enabled: true, for: 10m, severity: warning, seconds: 0.1}
  RollcallDiskFillsIn4h: {enabled: true, for: 30m, severity: warning}
  RollcallClusterFaultBurnRate: {enabled: true, severity: critical, objectivePercent: 99.9, leastFailures: 10}
  RollcallCallP99: {enabled: false, for: 10m, severity: warning, seconds: 10}
  RollcallTrafficJump: {enabled: true, for: 10m, severity: info, factor: 3, leastPerSecond: 5}
  RollcallPendingLeak: {enabled: true, for: 5m, severity: warning}
  RollcallDevicesLost: {enabled: true, for: 1m, severity: warning, percent: 20, leastDevices: 10}
  RollcallDeviceFlap: {enabled: true, for: 15m, severity: warning, perDevice: 3}
  RollcallSiteLost: {enabled: true, for: 0m, severity: warning}
  RollcallDevicesEjected: {enabled: true, for: 5m, severity: warning, percent: 10, leastDevices: 5}
  RollcallAttachRefused: {enabled: true, for: 10m, severity: warning, perSecond: 1}
  RollcallProtocolErrors: {enabled: true, for: 0m, severity: warning}
  RollcallCertExpires: {enabled: true, for: 1h, severity: warning, days: 14}
  RollcallVersionSkew: {enabled: true, for: 1h, severity: warning}
  RollcallLogLinesDropped: {enabled: true, for: 0m, severity: info}
extraEnv: []
extraEnvFrom: []
extraArgs: []
initContainers: []
extraContainers: []
extraVolumes: []
extraVolumeMounts: []
extraObjects: []
tests:
  enabled: true
  group: helm-test
