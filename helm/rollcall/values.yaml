# Values of the chart. helm/check/run --write makes VALUES.md from the comments here.

## @section Names
## @param nameOverride Replaces the chart's name in the objects' names
## @param fullnameOverride Replaces the objects' common name; at most 40 letters are used
## @param selectorName The label `app.kubernetes.io/name`, by which the chart selects its pods. It can never be changed; a second alias of the chart in one release needs another value
## @param commonLabels [object] Labels of all objects and pods
## @param commonAnnotations [object] Annotations of all objects
##
nameOverride: ""
fullnameOverride: ""
selectorName: rollcall
commonLabels: {}
commonAnnotations: {}

## @section Image
## No image is published yet: build it with the project's Dockerfile and push it to a registry that your nodes can reach.
## @param global.imageRegistry Registry in front of the repository, for all charts of a release; it replaces the `localhost/` of the default repository
## @param global.imagePullSecrets [array] Names of existing Secrets for the registry, for all charts of a release
## @param global.storageClass Storage class of volumes that name none, for all charts of a release. A StatefulSet that exists keeps the class it has
## @param global.defaultStorageClass The same, where `global.storageClass` is empty
## @param image.repository Repository; `localhost/` is where `buildah build -t rollcall` puts it
## @param image.tag Tag; empty: the chart's appVersion
## @param image.digest Digest, `sha256:…`; wins over the tag
## @param image.pullPolicy `Always`, `IfNotPresent` or `Never`
## @param image.pullSecrets [array] Names of existing Secrets for the registry
##
global:
  imageRegistry: ""
  imagePullSecrets: []
  storageClass: ""
  defaultStorageClass: ""
image:
  repository: localhost/rollcall
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

## @section Cluster
## @param replicas Nodes that vote: 1, 3 or 5. An even number tolerates no more failures than the odd one below it
## @param bootstrap Found a new cluster once all replicas see each other with empty disks. `false`: only join an existing one
## @param extraJoin [array] Peer addresses (`host:7402`) of nodes outside this release; only with `bootstrap: false`
## @param scaleDown `ask`: before an upgrade with fewer replicas, a Job checks that no more nodes vote, and refuses the upgrade otherwise. `askAlways`: the same before every upgrade, for tools that render without the cluster, such as Argo CD; set it after their first sync. `allow`: no check; the terminating nodes release their votes
## @param config [object] Settings of the node, except those that the chart sets itself; their names are in docs/reference/settings.md
## @param drainGraceSeconds How long calls in flight may still take when a pod stops (`drain_grace`)
## @param clusterDomain The DNS domain of the Kubernetes cluster
## @param listenAddress The address of the listeners: `0.0.0.0`, or `[::]` if pods only have IPv6
##
replicas: 3
bootstrap: true
extraJoin: []
scaleDown: ask
config:
  log_format: json
drainGraceSeconds: 30
clusterDomain: cluster.local
listenAddress: 0.0.0.0

## @section Jobs
## Short-lived pods: the chart's Jobs, and the pod of `helm test`.
## @param configCheck A Job before each upgrade checks the settings and `policies`, and refuses the upgrade if they are invalid
## @param jobs.resources [object] Resources of each of their containers; a namespace with a quota requires requests and limits
## @param jobs.labels [object] Labels of these pods
## @param jobs.annotations [object] Annotations of these pods
## @param jobs.affinity [object] Their affinity, as in a pod's spec; templates in it are rendered. Empty: the nodes' node affinity
## @param jobs.priorityClassName Their priority class; empty: as `priorityClassName`
## @param jobs.meshSidecar Let a [service mesh](../kubernetes/resources.md#service-meshes) add its sidecar to the pods that call the nodes, as strict mTLS requires. It must be a native sidecar. `false`: the pods opt out
##
configCheck: true
jobs:
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {cpu: "1", memory: 256Mi}
  labels: {}
  annotations: {}
  affinity: {}
  priorityClassName: ""
  meshSidecar: false

## @section TLS
## The nodes' certificate needs the names that `rollcall-peers` gives the pods (`*.<name>-peers.<namespace>.svc.<domain>`) and
## those by which callers and devices connect, and both usages, server auth and client auth. Changed Secrets are read
## again while the nodes run, so the pods have no checksum of them and do not restart.
## @param insecure Start without certificates and access rules, in plain text, open to anybody; not together with certificates. `false` needs tls.secretName, and access.secretName or access.open
## @param access.secretName Secret with `access.toml`, the access rules, and the key sets that they name; all are read again when they change. Empty only with access.open or insecure
## @param access.tokenSecretName Secret with `token`, the credential of `helm test`, the chart's Jobs and commands in the pods; the access rules need a role for it: `token:NAME`
## @param access.open Anybody may do anything, also with TLS; for trials only
## @param tls.secretName Secret with `tls.crt`, `tls.key` and `ca.crt`, as cert-manager makes it; empty only with tls.certManager or insecure
## @param tls.peerSecretName The same for the traffic between nodes, from an authority that issues certificates only for nodes; empty: tls.secretName
## @param tls.clientCaSecretName Secret with the `ca.crt` for the certificates of callers and devices; empty: they are not asked for one
## @param tls.certManager.enabled Let cert-manager make both Secrets, with the names of Services and pods, and an authority only for the nodes. Needs `insecure: false`
## @param tls.certManager.issuerRef [object] The issuer of the certificate for callers and devices: `name`, `kind` (`Issuer` or `ClusterIssuer`), `group`. It must be a private authority: public ones issue no certificates for names inside a cluster
## @param tls.certManager.dnsNames [array] Further names in that certificate, such as those by which devices connect from outside
## @param tls.certManager.duration How long certificates last
## @param tls.certManager.renewBefore How long before their end they are renewed
##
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

## @section Learners
## Learners have the full registry, hold devices and accept calls, and do not vote. They may be autoscaled: a learner that is scaled away
## drains and leaves the cluster. If it had no time for that, the leader removes it after `learner_ttl` (10 min).
## @param learners.replicas How many
## @param learners.autoscaled Something else sets their number, such as a HorizontalPodAutoscaler: the chart then leaves it alone. Not with `device.external: perPod`
## @param learners.leaveOnStop A pod that stops leaves the cluster, and joins as a new node with a copy of everything when it comes back. `false`: it stays a member, and is only removed after `learner_ttl`
## @param learners.resources [object] Resources; empty: as `resources`
## @param learners.persistence.size Size of their volumes; empty: as `persistence.size`
## @param learners.persistence.storageClassName Storage class of their volumes; empty: as `persistence.storageClassName`
## @param learners.nodeSelector [object] Node labels; empty: as `nodeSelector`
## @param learners.tolerations [array] Tolerations; empty: as `tolerations`
## @param learners.podLabels [object] Labels of their pods, beside `podLabels`
## @param learners.podAnnotations [object] Annotations of their pods, beside `podAnnotations`
## @param learners.maxUnavailable How many of them an eviction may take at a time: a number or a percentage
## @param learners.updateStrategy `RollingUpdate` (one after the other, by itself) or `OnDelete`
##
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

## @section API: for callers
## A Service with one address, and a headless one for clients that balance their calls themselves.
## @param api.service.type `ClusterIP`, `NodePort` or `LoadBalancer`
## @param api.service.port Port of the Service
## @param api.service.appProtocol The port's application protocol; `kubernetes.io/h2c` is left out if the nodes use TLS. Meshes may want `grpc`, or `tls`
## @param api.service.annotations [object] Annotations
## @param api.service.trafficDistribution `PreferSameZone`, `PreferSameNode`; before Kubernetes 1.34 `PreferClose`; empty: not set
## @param api.service.ipFamilyPolicy `SingleStack`, `PreferDualStack` or `RequireDualStack`; empty: not set
## @param api.service.externalTrafficPolicy `Cluster` or `Local`; not with `ClusterIP`
## @param api.service.loadBalancerClass Class of the load balancer; only with `LoadBalancer`
## @param api.service.loadBalancerSourceRanges [array] Networks that may connect; only with `LoadBalancer`
## @param api.trustedProxies [array] Networks (CIDR) of the load balancers in front of the API port that speak PROXY protocol v2; all their connections must use it, and no others may. Pods within these networks can no longer call
## @param api.ingress.enabled Make an Ingress, for calls by gRPC and by HTTP
## @param api.ingress.className Ingress class
## @param api.ingress.annotations [object] Annotations, beside those for ingress-nginx; [other controllers](../kubernetes/resources.md#time-outs-on-the-way) need their own
## @param api.ingress.hosts [array] Host names; at least one
## @param api.ingress.tls [array] TLS of the Ingress, as in its spec
## @param api.httpRoute.enabled Make an HTTPRoute of the Gateway API, for calls by HTTP, and by gRPC if the nodes speak plain text; if they use TLS, it needs a BackendTLSPolicy that you make
## @param api.httpRoute.annotations [object] Annotations
## @param api.httpRoute.parentRefs [array] The Gateways; at least one
## @param api.httpRoute.hostnames [array] Host names; not those of the GRPCRoute, because Gateways take one kind of route for a name
## @param api.grpcRoute.enabled Make a GRPCRoute, for calls by gRPC alone
## @param api.grpcRoute.annotations [object] Annotations
## @param api.grpcRoute.parentRefs [array] The Gateways; at least one
## @param api.grpcRoute.hostnames [array] Host names
##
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
  httpRoute:
    enabled: false
    annotations: {}
    parentRefs: []
    hostnames: []
  grpcRoute:
    enabled: false
    annotations: {}
    parentRefs: []
    hostnames: []

## @section Devices
## @param device.external How devices outside reach the nodes: `none`, `loadBalancer` or `nodePort` (one for all), `perPod` (a load balancer for each pod)
## @param device.service.port Port of the Services
## @param device.service.appProtocol The same for devices
## @param device.service.annotations [object] Annotations of the Service
## @param device.service.ipFamilyPolicy `SingleStack`, `PreferDualStack` or `RequireDualStack`; empty: not set
## @param device.service.nodePort A fixed node port; only with `nodePort`; 0: Kubernetes chooses
## @param device.service.externalTrafficPolicy `Cluster`, or `Local` to keep the devices' addresses; not with `none`
## @param device.service.loadBalancerClass Class of the load balancers; with `loadBalancer` and `perPod`
## @param device.service.loadBalancerSourceRanges [array] Networks that may connect; with `loadBalancer` and `perPod`
## @param device.trustedProxies [array] The same for the device port: limits and logs then use the devices' own addresses. Annotations of your load balancer switch the protocol on
## @param device.perPod.hostname With `perPod`: the host name that each node advertises to devices; `{pod}` stands for the pod's name, `{index}` for its number
## @param device.perPod.annotations [object] With `perPod`: annotations of each pod's Service; `{pod}`, `{index}` and `{hostname}` are replaced
## @param device.ingress.enabled Make an Ingress, for devices by gRPC; its controller must [keep streams open](../kubernetes/resources.md#time-outs-on-the-way) for hours
## @param device.ingress.className Ingress class
## @param device.ingress.annotations [object] Annotations, beside those for ingress-nginx
## @param device.ingress.hosts [array] Host names; at least one
## @param device.ingress.tls [array] TLS of the Ingress, as in its spec
## @param device.grpcRoute.enabled Make a GRPCRoute of the Gateway API, for devices by gRPC
## @param device.grpcRoute.annotations [object] Annotations
## @param device.grpcRoute.parentRefs [array] The Gateways; at least one
## @param device.grpcRoute.hostnames [array] Host names
## @param device.websocket.ingress.enabled Make an Ingress for devices by WebSocket, such as web pages: `wss://<host>/v1/attach`. It may share its hosts with `device.ingress`
## @param device.websocket.ingress.className Ingress class
## @param device.websocket.ingress.annotations [object] Annotations, beside those for ingress-nginx
## @param device.websocket.ingress.hosts [array] Host names; at least one
## @param device.websocket.ingress.tls [array] TLS of the Ingress, as in its spec
## @param device.websocket.httpRoute.enabled Make an HTTPRoute of the Gateway API for them
## @param device.websocket.httpRoute.annotations [object] Annotations
## @param device.websocket.httpRoute.parentRefs [array] The Gateways; at least one
## @param device.websocket.httpRoute.hostnames [array] Host names; not those of the GRPCRoute
## @param device.websocket.serviceAnnotations [object] Annotations of the Service behind both
##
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
  websocket:
    ingress:
      enabled: false
      className: ""
      annotations: {}
      hosts: []
      tls: []
    httpRoute:
      enabled: false
      annotations: {}
      parentRefs: []
      hostnames: []
    serviceAnnotations: {}

## @section Sekiro's clients
## Devices and callers of a fleet that moves here from Sekiro, without a change to their scripts: docs/operating/sekiro.md.
## @param sekiro.enabled Open the listener `sekiro_addr`, with a Service of its own
## @param sekiro.plainText With certificates: accept clients without TLS there, too (`sekiro_plain_text`). Sekiro's own clients have no TLS
## @param sekiro.service.type Type of the Service: `ClusterIP`, `NodePort` or `LoadBalancer`
## @param sekiro.service.port Port of the Service
## @param sekiro.service.annotations [object] Annotations of the Service
## @param sekiro.trustedProxies [array] As `device.trustedProxies`, for this port
##
sekiro:
  enabled: false
  plainText: false
  service:
    type: ClusterIP
    port: 5612
    annotations: {}
  trustedProxies: []

## @section Web pages
## @param allowedOrigins [array] Origins of the web pages that may call and be devices, such as `https://shop.example.com` (`allowed_origins`)
##
allowedOrigins: []

## @section Storage
## @param persistence.enabled Give each node a volume. `false`, for trials: a deleted pod loses its data, and joins as a new node
## @param persistence.size Size of each node's volume
## @param persistence.storageClassName Storage class; empty: the default one. Use disks with a fast fsync
## @param persistence.annotations [object] Annotations of the claims
## @param persistence.whenDeleted The claims when the StatefulSet is deleted: `Retain` or `Delete`
## @param persistence.whenScaled The claims of pods that are scaled away: `Retain` or `Delete`
##
persistence:
  enabled: true
  size: 8Gi
  storageClassName: ""
  annotations: {}
  whenDeleted: Retain
  whenScaled: Retain

## @section Backups
## A CronJob saves the registry to a volume. If it uses a token, the access rules must allow that to `administer`.
## @param backup.enabled Make the CronJob
## @param backup.schedule When, in the syntax of cron
## @param backup.keep How many backups are kept
## @param backup.existingClaim The PersistentVolumeClaim for them. It is yours, so it outlives the release
## @param backup.upload [object] A container that runs after each backup, with the volume at /backups, for example to copy it to an object store
## @param backup.extraVolumes [array] Volumes for that container
##
backup:
  enabled: false
  schedule: "17 3 * * *"
  keep: 14
  existingClaim: ""
  upload: {}
  extraVolumes: []

## @section Pods
## @param resources [object] Resources of a node
## @param podLabels [object] Labels of the nodes' pods
## @param podAnnotations [object] Annotations of the nodes' pods
## @param priorityClassName Priority class
## @param hostAntiAffinity Two nodes on one host: `required` never, `preferred` only if there is no other host, `none` allowed
## @param zoneSpread How hard nodes are spread over zones: `ScheduleAnyway`, `DoNotSchedule`, `none`
## @param zoneKey The label of Kubernetes nodes that names their zone. Nodes know their zone if their pods have this label too: Kubernetes copies `topology.kubernetes.io/zone` to pods from 1.35 on. Without it they have no zone
## @param zone The zone of all nodes of this release, in place of that label
## @param nodeSelector [object] Labels of the Kubernetes nodes to run on
## @param tolerations [array] Tolerations
## @param nodeAffinity [object] Node affinity, as in a pod's spec
## @param affinity [object] Whole affinity, as in a pod's spec, in place of hostAntiAffinity and nodeAffinity; templates in it are rendered
## @param topologySpreadConstraints [array] Further constraints, as in a pod's spec
## @param podSecurityContext [object] Security context of all pods; fits the `restricted` standard
## @param containerSecurityContext [object] Security context of all containers; fits the `restricted` standard
##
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
zone: ""
nodeSelector: {}
tolerations: []
nodeAffinity: {}
affinity: {}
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

## @section Start, stop, upgrade
## @param updateStrategy `RollingUpdate`: Kubernetes restarts the pods, and each waits until the others are ready. `OnDelete`: you delete them, one by one
## @param minReadySeconds How long a pod must be ready before it counts as available
## @param preStopTurnSeconds How long a pod waits before it stops, at most, until every other voting node is ready and up to date; 0: not at all, and then use `OnDelete`
## @param preStopSleepSeconds How long a pod goes on after that, so that Services remove it first; 0: not at all
## @param terminationGracePeriodSeconds The total time to stop; 0: preStopTurnSeconds + preStopSleepSeconds + drainGraceSeconds + 15
## @param podDisruptionBudget.enabled Let evictions take one voting node at a time; there is none with one replica
## @param podDisruptionBudget.unhealthyPodEvictionPolicy `IfHealthyBudget` or `AlwaysAllow`
## @param startupProbe [object] On /livez; its failures allow the time for opening the data folder
## @param livenessProbe [object] On /livez, which never depends on the cluster. A node that fails it has drainGraceSeconds + 15 seconds to stop, and does not wait for the others
## @param readinessProbe [object] On /readyz
##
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

## @section Access
## @param serviceAccount.create Make a ServiceAccount; it has no rights, and its token is not mounted
## @param serviceAccount.name Its name; empty: the common name, or `default` when none is made. If the chart does not make it, its Jobs use it too, and it must exist before an upgrade
## @param serviceAccount.annotations [object] Annotations
## @param networkPolicy.enabled Make a NetworkPolicy: the peer port is only open to the nodes, the others as set below
## @param networkPolicy.peersFrom [array] The sources of the nodes in `extraJoin`, as a policy's `from`; required for them
## @param networkPolicy.apiFrom [array] The sources that may call, as a policy's `from`; empty: all
## @param networkPolicy.deviceFrom [array] The sources from which devices may connect; empty: all
## @param networkPolicy.sekiroFrom [array] The sources from which Sekiro's clients may connect; empty: all
## @param networkPolicy.metricsFrom [array] The sources that may read health and metrics; empty: all
## @param networkPolicy.egress.enabled Nodes and Jobs may only reach the nodes and DNS. A namespace that denies egress by default needs this
## @param networkPolicy.egress.rules [array] Further destinations, as a policy's `egress`: URLs of key sets, a collector for traces, a mesh's control plane
## @param networkPolicy.egress.uploadRules [array] Destinations of `backup.upload`, as a policy's `egress`; empty: all
##
serviceAccount:
  create: true
  name: ""
  annotations: {}
networkPolicy:
  enabled: false
  peersFrom: []
  apiFrom: []
  deviceFrom: []
  sekiroFrom: []
  metricsFrom: []
  egress:
    enabled: false
    rules: []
    uploadRules: []

## @section Policies
## Each install, upgrade and [rollback](../kubernetes/operations.md#policies) applies them. An upgrade leaves groups alone that it does not name.
## @param policies [array] Policies of groups, as in a file of `rollcall groups policy apply`; or such a file itself: `--set-file policies=policies.toml`
##
policies: []

## @section Monitoring
## The objects of the Prometheus operator and of Grafana's sidecar. All are off by default, because they need their custom resource definitions in the cluster.
## @param monitoring.serviceMonitor.enabled Make a ServiceMonitor; not together with the PodMonitor
## @param monitoring.serviceMonitor.labels [object] Labels by which your Prometheus finds it; kube-prometheus-stack looks for `release: <its release>`
## @param monitoring.serviceMonitor.interval Scrape interval; empty: Prometheus' own
## @param monitoring.serviceMonitor.scrapeTimeout Scrape time-out; empty: Prometheus' own
## @param monitoring.serviceMonitor.metricRelabelings [array] Metric relabelings
## @param monitoring.podMonitor.enabled Make a PodMonitor; not together with the ServiceMonitor
## @param monitoring.podMonitor.labels [object] Labels by which your Prometheus finds it
## @param monitoring.podMonitor.interval Scrape interval; empty: Prometheus' own
## @param monitoring.podMonitor.scrapeTimeout Scrape time-out; empty: Prometheus' own
## @param monitoring.podMonitor.metricRelabelings [array] Metric relabelings
## @param monitoring.dashboard.enabled Make a ConfigMap with the Grafana dashboard
## @param monitoring.dashboard.labels [object] Labels by which Grafana's sidecar finds it
## @param monitoring.dashboard.annotations [object] Annotations, such as `grafana_folder`
## @param monitoring.rules.enabled Make a PrometheusRule with the alerts below. They need one of the monitors above: without it all nodes are reported as down
## @param monitoring.rules.labels [object] Labels by which your Prometheus finds it
## @param monitoring.rules.alertLabels [object] Labels of every alert
## @param monitoring.rules.runbookUrl The address of your copy of docs/operating/alerts.md, for the links in alerts; `{alert}` stands for the alert's name in lower case. The default is a path in this project, not a link
## @param monitoring.rules.extraGroups [array] Further groups of rules
##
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
    runbookUrl: docs/operating/alerts.md#{alert}
    extraGroups: []

## @section Alerts
## Each has `enabled`, `for` and `severity`. What they mean and what to do: docs/operating/alerts.md, "Alerts".
## @param alerts.RollcallNoLeader [object] No node has a leader, or all nodes are down
## @param alerts.RollcallFailureToleranceZero [object] If one more voting node is lost, devices cannot connect and records cannot change
## @param alerts.RollcallLeaderFlapping [object] The leader changed more than `changes` times within 15 minutes
## @param alerts.RollcallApplyLag [object] A node has more than `entries` log entries that it has not applied
## @param alerts.RollcallLeaseAtRisk [object] A lease had less than `seconds` left
## @param alerts.RollcallNodeDown [object] A node cannot be scraped, or there are fewer voting nodes than `replicas`
## @param alerts.RollcallNodeNotReady [object] A node runs and is not ready
## @param alerts.RollcallPeerLinkDown [object] Two nodes run, but calls from one to the other fail
## @param alerts.RollcallFsyncSlow [object] A disk is slow; `seconds` is the limit for the 99th percentile of a flush
## @param alerts.RollcallDiskFillsIn4h [object] A data folder's disk will be full
## @param alerts.RollcallClusterFaultBurnRate [object] Calls fail by the cluster's own fault, faster than `objectivePercent` allows over 30 days; fewer than `leastFailures` do not count
## @param alerts.RollcallCallP99 [object] Calls take long, including the time of the devices; `seconds` is the limit for the 99th percentile
## @param alerts.RollcallTrafficJump [object] Calls per second changed by more than `factor` within an hour; fewer than `leastPerSecond` before and after do not count
## @param alerts.RollcallPendingLeak [object] A call is in flight for longer than any call may take
## @param alerts.RollcallDevicesLost [object] More than `percent` of the devices, and at least `leastDevices`, were lost within ten minutes
## @param alerts.RollcallDeviceFlap [object] Two processes use the same device id, or devices reconnected more than `perDevice` times within 15 minutes, on average
## @param alerts.RollcallSiteLost [object] Half of a site's devices were lost at once
## @param alerts.RollcallDevicesEjected [object] More than `percent` of the connected devices, and at least `leastDevices`, get no calls because they fail their health calls
## @param alerts.RollcallAttachRefused [object] More than `perSecond` attaches a second are refused
## @param alerts.RollcallProtocolErrors [object] Devices are disconnected because they violate the protocol
## @param alerts.RollcallCertExpires [object] The certificate of a listener expires within `days`
## @param alerts.RollcallVersionSkew [object] Nodes run different versions for long
## @param alerts.RollcallLogLinesDropped [object] Log lines were dropped
## @param alerts.RollcallBackupFailed [object] The latest backup Job failed. Only with `backup.enabled`; needs kube-state-metrics
## @param alerts.RollcallBackupOverdue [object] A backup is due, and none has succeeded for `hours`. Only with `backup.enabled`; also fires without kube-state-metrics
##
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
  RollcallBackupFailed: {enabled: true, for: 5m, severity: warning}
  RollcallBackupOverdue: {enabled: true, for: 1h, severity: warning, hours: 25}

## @section Anything else
## @param extraEnv [array] Environment of the nodes; `ROLLCALL_…` variables are settings
## @param extraEnvFrom [array] Sources of the nodes' environment, read only when a pod starts
## @param extraArgs [array] Arguments behind `rollcall serve`
## @param initContainers [array] Init containers of the nodes
## @param extraContainers [array] Further containers beside each node
## @param extraVolumes [array] Volumes of the nodes' pods
## @param extraVolumeMounts [array] Mounts of the nodes' container
## @param extraObjects [array] Further objects, as text or YAML; templates in them are rendered
## @param tests.enabled Make the pod of `helm test`, which attaches a device and calls it
## @param tests.group The group of that device
##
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
