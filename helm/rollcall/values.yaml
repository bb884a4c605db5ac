# Default values of the Rollcall chart. `helm/check/run --write` generates
# docs/reference/chart-values.md from the `##` comments. Links are relative to the repository root.

## @section Names
## @param nameOverride Replaces the chart name in resource names.
## @param fullnameOverride Replaces the prefix of all resource names. Truncated to 40 characters.
## @param selectorName Value of the `app.kubernetes.io/name` label, which the chart uses to select its pods. It cannot be changed after the install. A second alias of the chart in the same release needs a different value.
## @param commonLabels [object] Labels added to all resources and pods.
## @param commonAnnotations [object] Annotations added to all resources.
##
nameOverride: ""
fullnameOverride: ""
selectorName: rollcall
commonLabels: {}
commonAnnotations: {}

## @section Image
## Set `image.repository` to the image that the release notes name, or build one with the repository's Dockerfile and push it to your registry.
## @param global.imageRegistry Registry prefix for the images of all charts in the release. It replaces `localhost/` in the default repository.
## @param global.imagePullSecrets [array] Names of existing image pull Secrets, for all charts in the release.
## @param global.storageClass Storage class for volumes that do not set one, for all charts in the release. An existing StatefulSet keeps its class.
## @param global.defaultStorageClass Fallback for an empty `global.storageClass`.
## @param image.repository Image repository. The default matches a local `buildah build -t rollcall`.
## @param image.tag Image tag. Defaults to the chart's `appVersion`.
## @param image.digest Image digest (`sha256:…`). Takes precedence over `image.tag`.
## @param image.pullPolicy Image pull policy: `Always`, `IfNotPresent` or `Never`.
## @param image.pullSecrets [array] Names of existing image pull Secrets.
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
## @param replicas Number of voters: 1, 3 or 5. An even number would tolerate no more failures than the odd number below it.
## @param bootstrap Create a new cluster once all replicas have started with empty disks and can reach each other, within a day of the installation. Argo CD cannot record that time, so set it to `false` after the first sync. The nodes then only join an existing cluster.
## @param extraJoin [array] Peer addresses (`host:7402`) of nodes outside this release. Requires `bootstrap: false`.
## @param scaleDown When to run the [scale-down check](docs/kubernetes/operations.md#scale-down), which fails an upgrade that would remove voters. `ask` runs it when `replicas` decreases. `askAlways` runs it before every upgrade, for tools such as Argo CD that render without cluster access; set it after the first sync. `allow` skips it, and the terminating nodes release their votes.
## @param config [object] Node [settings](docs/reference/settings.md), except those that the chart manages.
## @param drainGraceSeconds How long a stopping node keeps serving (the `drain_grace` setting).
## @param clusterDomain DNS domain of the Kubernetes cluster.
## @param listenAddress Address that the listeners bind to. Use `[::]` if pods have only IPv6 addresses.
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
## The `jobs` values apply to the pods of the chart's Jobs and of `helm test`.
## @param configCheck Run a Job before each upgrade that validates the settings and `policies`, and fails the upgrade if they are invalid.
## @param jobs.resources [object] Resources of each container. A namespace with a ResourceQuota requires both requests and limits.
## @param jobs.labels [object] Extra pod labels.
## @param jobs.annotations [object] Extra pod annotations.
## @param jobs.affinity [object] Pod affinity, rendered as a template. Defaults to the node affinity of the Rollcall pods.
## @param jobs.priorityClassName Priority class. Defaults to `priorityClassName`.
## @param jobs.meshSidecar Let a [service mesh](docs/kubernetes/resources.md#service-meshes) inject a native sidecar into the pods that connect to the nodes, as strict mTLS requires. If `false`, the pods opt out of injection.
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
## The nodes' certificate must cover the pods' DNS names (`*.<name>-peers.<namespace>.svc.<domain>`) and
## every name that callers and devices connect to. It must allow both server and client authentication.
## Nodes reload changed Secrets while running, so changing a Secret does not restart the pods.
## @param insecure Run without TLS or access rules, so that anyone who can connect has full access. Cannot be combined with certificates. If `false`, you must set `tls.secretName` or `tls.certManager`, and `access.secretName` or `access.open`.
## @param access.secretName Secret with the [access rules](docs/operating/access.md) in `access.toml`, and any JWT key sets that they refer to. Required unless `access.open` or `insecure` is set.
## @param access.tokenSecretName Secret whose `token` key authenticates `helm test`, the chart's Jobs and CLI commands in the pods. The access rules must give that token (`token:NAME`) a role.
## @param access.serviceAccounts Let nodes verify [ServiceAccount tokens](docs/kubernetes/service-accounts.md). Mounts the nodes' own token, with which they fetch the API server's public keys. With `networkPolicy.egress.enabled`, also applies `networkPolicy.egress.apiServerRules`.
## @param access.open Give every client full access, even with TLS. For trials only.
## @param tls.secretName Secret with `tls.crt`, `tls.key` and `ca.crt`, in cert-manager's format. Required unless `tls.certManager` or `insecure` is set.
## @param tls.peerSecretName Secret in the same format for traffic between nodes. Its CA must issue certificates for the pods' names to nobody else. Defaults to `tls.secretName`.
## @param tls.clientCaSecretName Secret with the `ca.crt` that verifies the client certificates of callers and devices. If empty, nodes do not request client certificates.
## @param tls.certManager.enabled Use cert-manager to issue both certificates, with the names of the Services and pods, and to create a dedicated CA for traffic between nodes. Requires `insecure: false`.
## @param tls.certManager.issuerRef [object] Issuer of the certificate that callers and devices see: `name`, `kind` (`Issuer` or `ClusterIssuer`) and `group`. It must be a private CA, because public CAs do not sign cluster-internal names.
## @param tls.certManager.dnsNames [array] Extra DNS names for that certificate, such as the names that external devices connect to.
## @param tls.certManager.duration Lifetime of the certificates.
## @param tls.certManager.renewBefore How long before expiry the certificates are renewed.
##
insecure: false
access:
  secretName: ""
  tokenSecretName: ""
  serviceAccounts: false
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
## A learner is a node that stores the full registry, holds device sessions and accepts calls, but does not vote.
## Learners can be autoscaled: a learner that is scaled away drains and leaves the cluster. If it is killed
## before it can leave, the leader removes it after `learner_ttl` (10 minutes).
## @param learners.replicas Number of learners.
## @param learners.autoscaled Leave the number of learners to an autoscaler, such as a HorizontalPodAutoscaler. Cannot be combined with `device.external: perPod`.
## @param learners.leaveOnStop Make a stopping learner leave the cluster. It rejoins as a new node and copies the whole registry. If `false`, it remains a member until `learner_ttl` expires.
## @param learners.resources [object] Container resources. Defaults to `resources`.
## @param learners.persistence.size Volume size. Defaults to `persistence.size`.
## @param learners.persistence.storageClassName Storage class. Defaults to `persistence.storageClassName`.
## @param learners.nodeSelector [object] Node selector. Defaults to `nodeSelector`.
## @param learners.tolerations [array] Tolerations. Defaults to `tolerations`.
## @param learners.podLabels [object] Pod labels, in addition to `podLabels`.
## @param learners.podAnnotations [object] Pod annotations, in addition to `podAnnotations`.
## @param learners.maxUnavailable Number or percentage of learners that can be evicted at the same time.
## @param learners.updateStrategy Update strategy of the learners' StatefulSet: `RollingUpdate` or `OnDelete`.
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

## @section API
## Callers connect to the API Service. A second, headless Service supports client-side load balancing.
## @param api.service.type Service type: `ClusterIP`, `NodePort` or `LoadBalancer`.
## @param api.service.port Service port.
## @param api.service.appProtocol Application protocol of the port. `kubernetes.io/h2c` is omitted when the nodes use TLS. A service mesh may need `grpc` or `tls`.
## @param api.service.annotations [object] Service annotations.
## @param api.service.trafficDistribution Traffic distribution: `PreferSameZone`, `PreferSameNode`, or `PreferClose` before Kubernetes 1.34. Omitted if empty.
## @param api.service.ipFamilyPolicy IP family policy: `SingleStack`, `PreferDualStack` or `RequireDualStack`. Omitted if empty.
## @param api.service.externalTrafficPolicy External traffic policy: `Cluster` or `Local`. Not allowed with type `ClusterIP`.
## @param api.service.loadBalancerClass Load balancer class. Requires type `LoadBalancer`.
## @param api.service.loadBalancerSourceRanges [array] CIDR ranges that may connect. Requires type `LoadBalancer`.
## @param api.trustedProxies [array] CIDR ranges of load balancers that send PROXY protocol v2 to the API port. Connections from these ranges must send the header, and other connections must not, so pods inside the ranges cannot call the API directly.
## @param api.ingress.enabled Create an Ingress for gRPC and HTTP calls.
## @param api.ingress.className Ingress class.
## @param api.ingress.annotations [object] Ingress annotations, in addition to the chart's annotations for ingress-nginx. Other controllers need [longer timeouts](docs/kubernetes/resources.md#proxy-timeouts).
## @param api.ingress.hosts [array] Host names. At least one is required.
## @param api.ingress.tls [array] The `tls` field of the Ingress.
## @param api.httpRoute.enabled Create a Gateway API HTTPRoute for HTTP calls. If the nodes do not use TLS, it also carries gRPC. If they do, you must add a [BackendTLSPolicy](docs/kubernetes/resources.md#tls-between-the-proxy-and-the-nodes).
## @param api.httpRoute.annotations [object] Route annotations.
## @param api.httpRoute.parentRefs [array] Gateways to attach the route to. At least one is required.
## @param api.httpRoute.hostnames [array] Host names. They must differ from the GRPCRoute's, because a Gateway accepts only one kind of route per host name.
## @param api.grpcRoute.enabled Create a Gateway API GRPCRoute for gRPC calls.
## @param api.grpcRoute.annotations [object] Route annotations.
## @param api.grpcRoute.parentRefs [array] Gateways to attach the route to. At least one is required.
## @param api.grpcRoute.hostnames [array] Host names.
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
## @param device.external How devices outside the cluster reach the nodes: `none`, `loadBalancer` or `nodePort` (one Service for all nodes), or `perPod` (one load balancer per pod).
## @param device.service.port Port of the device Services.
## @param device.service.appProtocol Application protocol of the port. See `api.service.appProtocol`.
## @param device.service.annotations [object] Service annotations.
## @param device.service.ipFamilyPolicy IP family policy: `SingleStack`, `PreferDualStack` or `RequireDualStack`. Omitted if empty.
## @param device.service.nodePort Fixed node port, or 0 to let Kubernetes choose one. Requires `device.external: nodePort`.
## @param device.service.externalTrafficPolicy External traffic policy: `Cluster`, or `Local` to preserve the devices' IP addresses. Not allowed with `device.external: none`.
## @param device.service.loadBalancerClass Load balancer class. Requires `device.external: loadBalancer` or `perPod`.
## @param device.service.loadBalancerSourceRanges [array] CIDR ranges that may connect. Requires `device.external: loadBalancer` or `perPod`.
## @param device.trustedProxies [array] Like `api.trustedProxies`, for the device port. Limits and logs then use the devices' real IP addresses. Enable the PROXY protocol on the load balancer with your provider's annotations.
## @param device.perPod.hostname Host name that each node advertises to devices in `perPod` mode. `{pod}` is replaced with the pod's name, and `{index}` with its ordinal.
## @param device.perPod.annotations [object] Annotations of each pod's Service in `perPod` mode. `{pod}`, `{index}` and `{hostname}` are replaced.
## @param device.ingress.enabled Create an Ingress for gRPC devices. Its controller must [keep streams open](docs/kubernetes/resources.md#proxy-timeouts) for hours.
## @param device.ingress.className Ingress class.
## @param device.ingress.annotations [object] Ingress annotations, in addition to the chart's annotations for ingress-nginx.
## @param device.ingress.hosts [array] Host names. At least one is required.
## @param device.ingress.tls [array] The `tls` field of the Ingress.
## @param device.grpcRoute.enabled Create a Gateway API GRPCRoute for gRPC devices.
## @param device.grpcRoute.annotations [object] Route annotations.
## @param device.grpcRoute.parentRefs [array] Gateways to attach the route to. At least one is required.
## @param device.grpcRoute.hostnames [array] Host names.
## @param device.websocket.ingress.enabled Create an Ingress for WebSocket devices, such as web pages, at `wss://<host>/v1/attach`. It can share host names with `device.ingress`.
## @param device.websocket.ingress.className Ingress class.
## @param device.websocket.ingress.annotations [object] Ingress annotations, in addition to the chart's annotations for ingress-nginx.
## @param device.websocket.ingress.hosts [array] Host names. At least one is required.
## @param device.websocket.ingress.tls [array] The `tls` field of the Ingress.
## @param device.websocket.httpRoute.enabled Create a Gateway API HTTPRoute for WebSocket devices.
## @param device.websocket.httpRoute.annotations [object] Route annotations.
## @param device.websocket.httpRoute.parentRefs [array] Gateways to attach the route to. At least one is required.
## @param device.websocket.httpRoute.hostnames [array] Host names. They must differ from the GRPCRoute's.
## @param device.websocket.serviceAnnotations [object] Annotations of the Service behind the WebSocket Ingress and HTTPRoute.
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

## @section MQTT devices
## The MQTT listener lets [MQTT clients be devices](docs/devices/mqtt.md). It uses the same certificate as the device port, which must include the name that the clients connect to.
## @param mqtt.enabled Enable the MQTT listener (the `mqtt_addr` setting), and create a Service for it. The Ingress or HTTPRoute of `device.websocket` then also routes `/mqtt`.
## @param mqtt.service.type Service type: `ClusterIP`, `NodePort` or `LoadBalancer`.
## @param mqtt.service.port Service port. 0 means 8883 with TLS, and 1883 without.
## @param mqtt.service.annotations [object] Service annotations.
## @param mqtt.service.externalTrafficPolicy External traffic policy: `Cluster`, or `Local` to preserve the devices' IP addresses. Not allowed with type `ClusterIP`.
## @param mqtt.trustedProxies [array] Like `device.trustedProxies`, for the MQTT port.
##
mqtt:
  enabled: false
  service:
    type: ClusterIP
    port: 0
    annotations: {}
    externalTrafficPolicy: ""
  trustedProxies: []

## @section Sekiro compatibility
## The Sekiro listener lets existing devices and callers [migrate from Sekiro](docs/operating/sekiro.md) without changes to their scripts.
## @param sekiro.enabled Enable the Sekiro listener (the `sekiro_addr` setting), and create a Service for it.
## @param sekiro.plainText Accept plaintext connections on that listener even when the nodes use TLS (the `sekiro_plain_text` setting). Sekiro's official clients do not support TLS.
## @param sekiro.service.type Service type: `ClusterIP`, `NodePort` or `LoadBalancer`.
## @param sekiro.service.port Service port.
## @param sekiro.service.annotations [object] Service annotations.
## @param sekiro.trustedProxies [array] Like `device.trustedProxies`, for the Sekiro port.
##
sekiro:
  enabled: false
  plainText: false
  service:
    type: ClusterIP
    port: 5612
    annotations: {}
  trustedProxies: []

## @section Browsers
## @param allowedOrigins [array] Origins of the web pages that may make calls or connect as devices, such as `https://shop.example.com` (the `allowed_origins` setting).
##
allowedOrigins: []

## @section Storage
## @param persistence.enabled Give each node a persistent volume. If `false`, a deleted pod loses its data and rejoins as a new node, which is suitable only for trials.
## @param persistence.size Size of each node's volume.
## @param persistence.storageClassName Storage class. Choose one with low fsync latency. If empty, the `global` values or the cluster's default class apply. Use `-` for manually provisioned volumes without a class.
## @param persistence.annotations [object] Annotations of the PersistentVolumeClaims.
## @param persistence.whenDeleted Whether to `Retain` or `Delete` the claims when the StatefulSet is deleted.
## @param persistence.whenScaled Whether to `Retain` or `Delete` the claims of pods that are scaled away.
##
persistence:
  enabled: true
  size: 8Gi
  storageClassName: ""
  annotations: {}
  whenDeleted: Retain
  whenScaled: Retain

## @section Backups
## A CronJob saves the registry to a volume. With access rules, the token in `access.tokenSecretName` needs the `administer` permission.
## @param backup.enabled Create the backup CronJob.
## @param backup.schedule Schedule, in cron syntax.
## @param backup.keep Number of backups to keep.
## @param backup.existingClaim PersistentVolumeClaim that stores the backups. You create it yourself, so that it outlives the release.
## @param backup.upload [object] Container that runs after each backup with the volume mounted at `/backups`, for example to copy the files to an object store.
## @param backup.extraVolumes [array] Extra volumes for the upload container.
##
backup:
  enabled: false
  schedule: "17 3 * * *"
  keep: 14
  existingClaim: ""
  upload: {}
  extraVolumes: []

## @section Pods
## @param resources [object] Resources of the Rollcall container.
## @param podLabels [object] Extra labels for the Rollcall pods.
## @param podAnnotations [object] Extra annotations for the Rollcall pods.
## @param priorityClassName Priority class.
## @param hostAntiAffinity Whether to keep Rollcall pods on separate machines: `required`, `preferred` (share a machine only if there is no other) or `none`.
## @param zoneSpread How strictly to spread the pods across zones: `ScheduleAnyway`, `DoNotSchedule` or `none`.
## @param zoneKey Label that identifies the zone of a Kubernetes node. A Rollcall node reads its zone from the same label on its pod, and has no zone if the label is missing. Kubernetes 1.35 and later copy `topology.kubernetes.io/zone` to pods.
## @param zone Zone of all nodes in this release. Overrides the pod label.
## @param nodeSelector [object] Node selector.
## @param tolerations [array] Tolerations.
## @param nodeAffinity [object] The `affinity.nodeAffinity` field of the pods.
## @param affinity [object] The complete `affinity` field of the pods, rendered as a template. Replaces `hostAntiAffinity` and `nodeAffinity`.
## @param topologySpreadConstraints [array] Extra topology spread constraints.
## @param podSecurityContext [object] Security context of all pods. The default meets the `restricted` Pod Security Standard.
## @param containerSecurityContext [object] Security context of all containers. The default meets the `restricted` Pod Security Standard.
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

## @section Pod lifecycle
## @param updateStrategy With `RollingUpdate`, Kubernetes replaces the pods, and each pod waits until the other voters are ready before it stops. With `OnDelete`, you delete the pods one at a time.
## @param minReadySeconds How long a pod must be ready before it counts as available.
## @param preStopTurnSeconds Maximum time that a terminating pod waits for all other voters to be ready and caught up. 0 disables the wait; use `updateStrategy: OnDelete` in that case.
## @param preStopSleepSeconds How long a terminating pod keeps serving after that wait, so that Services can remove it from their endpoints. 0 disables the delay.
## @param terminationGracePeriodSeconds Total time that a pod has to stop. If 0, it is `preStopTurnSeconds` + `preStopSleepSeconds` + `drainGraceSeconds` + 315, which covers five minutes for accepted calls.
## @param podDisruptionBudget.enabled Create a PodDisruptionBudget that allows one voter to be evicted at a time. A single replica gets no budget.
## @param podDisruptionBudget.unhealthyPodEvictionPolicy Eviction policy for unhealthy pods: `IfHealthyBudget` or `AlwaysAllow`.
## @param startupProbe [object] Timing of the startup probe on `/livez`. Its failure threshold must leave enough time to open the data directory.
## @param livenessProbe [object] Timing of the liveness probe on `/livez`, which does not depend on other nodes. A node that fails it has `drainGraceSeconds` + 15 seconds to stop, and does not wait for the other voters.
## @param readinessProbe [object] Timing of the readiness probe on `/readyz`.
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

## @section Service account and network policies
## @param serviceAccount.create Create a ServiceAccount. It has no permissions, and its token is mounted only with `access.serviceAccounts`.
## @param serviceAccount.name Name of the ServiceAccount. Defaults to the prefix of all resource names, or to `default` if `serviceAccount.create` is `false`. An account that the chart does not create is also used by its Jobs, and must exist before an upgrade.
## @param serviceAccount.annotations [object] ServiceAccount annotations.
## @param networkPolicy.enabled Create a NetworkPolicy that opens the peer port only to the nodes, and the other ports to the sources below. Each list of sources has the format of a NetworkPolicy's `from` field.
## @param networkPolicy.peersFrom [array] Sources that match the nodes in `extraJoin`. Required if there are any.
## @param networkPolicy.apiFrom [array] Sources that may connect to the API port. If empty, all are allowed.
## @param networkPolicy.deviceFrom [array] Sources that may connect to the device port. If empty, all are allowed.
## @param networkPolicy.mqttFrom [array] Sources that may connect to the MQTT port. If empty, all are allowed.
## @param networkPolicy.sekiroFrom [array] Sources that may connect to the Sekiro port. If empty, all are allowed.
## @param networkPolicy.metricsFrom [array] Sources that may connect to the health and metrics port. If empty, all are allowed.
## @param networkPolicy.egress.enabled Limit the egress of nodes and Jobs to the nodes and DNS. Required in a namespace that denies egress by default.
## @param networkPolicy.egress.rules [array] Extra `egress` rules, for example for JWT key set URLs, a trace collector or a service mesh's control plane.
## @param networkPolicy.egress.apiServerRules [array] The `egress` rules for `access.serviceAccounts`. If empty, TCP ports 443 and 6443 are allowed to all destinations, because no selector matches the API server.
## @param networkPolicy.egress.uploadRules [array] The `egress` rules for `backup.upload`. If empty, all destinations are allowed.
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
  mqttFrom: []
  sekiroFrom: []
  metricsFrom: []
  egress:
    enabled: false
    rules: []
    apiServerRules: []
    uploadRules: []

## @section Group policies
## Every install, upgrade and [rollback](docs/kubernetes/operations.md#group-policies) applies these policies. An upgrade does not change groups that are not listed.
## @param policies [array] List of [group policies](docs/operating/policies.md) in the format of `rollcall groups policy apply`, or the contents of such a file: `--set-file policies=policies.toml`.
##
policies: []

## @section Monitoring
## These resources are disabled by default, because they need the Prometheus Operator's custom resource definitions or Grafana's dashboard sidecar.
## @param monitoring.serviceMonitor.enabled Create a ServiceMonitor. Cannot be combined with the PodMonitor.
## @param monitoring.serviceMonitor.labels [object] Labels that your Prometheus selects ServiceMonitors by. kube-prometheus-stack requires `release: <its release name>`.
## @param monitoring.serviceMonitor.annotations [object] Annotations.
## @param monitoring.serviceMonitor.namespace Namespace. Defaults to the release's.
## @param monitoring.serviceMonitor.interval Scrape interval. Defaults to the global Prometheus setting.
## @param monitoring.serviceMonitor.scrapeTimeout Scrape timeout, likewise.
## @param monitoring.serviceMonitor.scrapeClass Scrape class.
## @param monitoring.serviceMonitor.tlsConfig [object] TLS settings, such as `ca` and `serverName`. Defaults to `insecureSkipVerify`.
## @param monitoring.serviceMonitor.relabelings [array] Target relabeling rules. They cannot change `namespace`, `job` or `instance`.
## @param monitoring.serviceMonitor.metricRelabelings [array] Metric relabeling rules.
## @param monitoring.serviceMonitor.honorLabels Prefer a metric's label to a target label of the same name. The alerts need this if targets have a `group` or `site`.
## @param monitoring.serviceMonitor.targetLabels [array] Service labels to copy to the metrics.
## @param monitoring.serviceMonitor.podTargetLabels [array] Pod labels to copy to the metrics.
## @param monitoring.serviceMonitor.sampleLimit Maximum samples per scrape. For all limits, 0 keeps the global setting.
## @param monitoring.serviceMonitor.targetLimit Maximum targets.
## @param monitoring.serviceMonitor.labelLimit Maximum labels per sample.
## @param monitoring.serviceMonitor.labelNameLengthLimit Maximum length of a label name.
## @param monitoring.serviceMonitor.labelValueLengthLimit Maximum length of a label value.
## @param monitoring.podMonitor [object] A PodMonitor, with the same values except `targetLabels`.
## @param monitoring.dashboard.enabled Create a ConfigMap with the Grafana dashboard.
## @param monitoring.dashboard.labels [object] Labels that Grafana's sidecar selects dashboards by.
## @param monitoring.dashboard.annotations [object] ConfigMap annotations, such as `grafana_folder`.
## @param monitoring.dashboard.namespace Namespace. Defaults to the release's.
## @param monitoring.rules.enabled Create a PrometheusRule with the alerts below. Also enable one of the monitors, or the alerts report all nodes as down.
## @param monitoring.rules.labels [object] Labels that your Prometheus selects PrometheusRules by.
## @param monitoring.rules.annotations [object] Annotations.
## @param monitoring.rules.namespace Namespace. Defaults to the release's.
## @param monitoring.rules.alertLabels [object] Labels added to every alert.
## @param monitoring.rules.runbookUrl URL of your copy of the [runbooks](docs/operating/alerts.md), for the link in each alert. `{alert}` is replaced with the alert's name in lower case. The default is a path in the repository, not a URL.
## @param monitoring.rules.extraGroups [array] Extra rule groups.
##
monitoring:
  serviceMonitor:
    enabled: false
    labels: {}
    annotations: {}
    namespace: ""
    interval: ""
    scrapeTimeout: ""
    scrapeClass: ""
    tlsConfig: {}
    relabelings: []
    metricRelabelings: []
    honorLabels: false
    targetLabels: []
    podTargetLabels: []
    sampleLimit: 0
    targetLimit: 0
    labelLimit: 0
    labelNameLengthLimit: 0
    labelValueLengthLimit: 0
  podMonitor:
    enabled: false
    labels: {}
    annotations: {}
    namespace: ""
    interval: ""
    scrapeTimeout: ""
    scrapeClass: ""
    tlsConfig: {}
    relabelings: []
    metricRelabelings: []
    honorLabels: false
    podTargetLabels: []
    sampleLimit: 0
    targetLimit: 0
    labelLimit: 0
    labelNameLengthLimit: 0
    labelValueLengthLimit: 0
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}
    namespace: ""
  rules:
    enabled: false
    labels: {}
    annotations: {}
    namespace: ""
    alertLabels: {}
    runbookUrl: docs/operating/alerts.md#{alert}
    extraGroups: []

## @section Alerts
## Each alert has the fields `enabled`, `for` and `severity`, and some have thresholds. The [runbooks](docs/operating/alerts.md) explain how to respond.
## @param alerts.RollcallNoLeader [object] No node has a leader, or all nodes are down.
## @param alerts.RollcallFailureToleranceZero [object] The cluster will lose its quorum if one more voter fails.
## @param alerts.RollcallLeaderFlapping [object] The leader changed more than `changes` times in 15 minutes.
## @param alerts.RollcallApplyLag [object] A node has more than `entries` unapplied Raft entries.
## @param alerts.RollcallLeaseAtRisk [object] A node's lease came within `seconds` of expiring.
## @param alerts.RollcallNodeDown [object] A node cannot be scraped, or Prometheus finds fewer voters than `replicas`.
## @param alerts.RollcallNodeNotReady [object] A node is running but not ready.
## @param alerts.RollcallPeerLinkDown [object] Two nodes are running, but one cannot forward calls to the other.
## @param alerts.RollcallFsyncSlow [object] The 99th percentile of a node's fsync latency exceeds `seconds`.
## @param alerts.RollcallClockSkew [object] A node's clock differs from the median of the voters' clocks by more than `seconds`.
## @param alerts.RollcallDiskFillsIn4h [object] A node's data volume is predicted to be full within four hours.
## @param alerts.RollcallClusterFaultBurnRate [object] Call failures caused by the cluster exceed the rate that a 30-day objective of `objectivePercent` allows. Fewer than `leastFailures` failures are ignored.
## @param alerts.RollcallCallP99 [object] The 99th percentile of call latency, including time on the device, exceeds `seconds`.
## @param alerts.RollcallTrafficJump [object] The call rate rose or fell by more than `factor` within an hour. Ignored if the rate was below `leastPerSecond` both before and after.
## @param alerts.RollcallPendingLeak [object] A call has been in flight for longer than `max_timeout`.
## @param alerts.RollcallDevicesLost [object] The number of connected devices fell by more than `percent` in ten minutes, starting from at least `leastDevices`.
## @param alerts.RollcallDeviceFlap [object] Two processes use the same device ID, or devices reconnected more than `perDevice` times on average in 15 minutes.
## @param alerts.RollcallSiteLost [object] Half of a site's devices disconnected within five seconds.
## @param alerts.RollcallDevicesEjected [object] More than `percent` of the connected devices, and at least `leastDevices`, are ejected because they fail health checks.
## @param alerts.RollcallDevicesMissing [object] At least `leastDevices` registered or enrolled devices of a group have gone offline and are not dismissed.
## @param alerts.RollcallGroupOffline [object] A group has no connected device, and at least `leastDevices` that are offline and not disabled, dismissed or intermittent.
## @param alerts.RollcallWebhookFailing [object] In 15 minutes, a webhook lost events, or all attempts to post failed.
## @param alerts.RollcallAttachRefused [object] Nodes refuse more than `perSecond` device connections per second.
## @param alerts.RollcallProtocolErrors [object] Nodes are disconnecting devices that violate the protocol.
## @param alerts.RollcallCertExpires [object] A listener's certificate expires within `days`.
## @param alerts.RollcallCertReloadFailed [object] A node cannot reload a certificate.
## @param alerts.RollcallAccessReloadFailed [object] A node cannot reload its access rules.
## @param alerts.RollcallIssuerUnavailable [object] A node cannot fetch the keys of a JWT issuer.
## @param alerts.RollcallVersionSkew [object] Nodes are running different versions.
## @param alerts.RollcallLogLinesDropped [object] A node dropped log lines.
## @param alerts.RollcallBackupFailed [object] The latest backup Job failed. Requires `backup.enabled` and kube-state-metrics.
## @param alerts.RollcallBackupOverdue [object] A backup is due, and none has succeeded for `hours`. Requires `backup.enabled`. Also fires if kube-state-metrics is missing.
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
  RollcallClockSkew: {enabled: true, for: 5m, severity: warning, seconds: 2}
  RollcallDiskFillsIn4h: {enabled: true, for: 30m, severity: warning}
  RollcallClusterFaultBurnRate: {enabled: true, severity: critical, objectivePercent: 99.9, leastFailures: 10}
  RollcallCallP99: {enabled: false, for: 10m, severity: warning, seconds: 10}
  RollcallTrafficJump: {enabled: true, for: 10m, severity: info, factor: 3, leastPerSecond: 5}
  RollcallPendingLeak: {enabled: true, for: 5m, severity: warning}
  RollcallDevicesLost: {enabled: true, for: 1m, severity: warning, percent: 20, leastDevices: 10}
  RollcallDeviceFlap: {enabled: true, for: 15m, severity: warning, perDevice: 3}
  RollcallSiteLost: {enabled: true, for: 0m, severity: warning}
  RollcallDevicesEjected: {enabled: true, for: 5m, severity: warning, percent: 10, leastDevices: 5}
  RollcallDevicesMissing: {enabled: true, for: 30m, severity: warning, leastDevices: 1}
  RollcallGroupOffline: {enabled: true, for: 5m, severity: warning, leastDevices: 1}
  RollcallWebhookFailing: {enabled: true, for: 5m, severity: warning}
  RollcallAttachRefused: {enabled: true, for: 10m, severity: warning, perSecond: 1}
  RollcallProtocolErrors: {enabled: true, for: 0m, severity: warning}
  RollcallCertExpires: {enabled: true, for: 1h, severity: warning, days: 14}
  RollcallCertReloadFailed: {enabled: true, for: 5m, severity: warning}
  RollcallAccessReloadFailed: {enabled: true, for: 5m, severity: warning}
  RollcallIssuerUnavailable: {enabled: true, for: 5m, severity: warning}
  RollcallVersionSkew: {enabled: true, for: 1h, severity: warning}
  RollcallLogLinesDropped: {enabled: true, for: 0m, severity: info}
  RollcallBackupFailed: {enabled: true, for: 5m, severity: warning}
  RollcallBackupOverdue: {enabled: true, for: 1h, severity: warning, hours: 25}

## @section Extensions and tests
## @param extraEnv [array] Extra environment variables for the Rollcall container. `ROLLCALL_…` variables are node settings.
## @param extraEnvFrom [array] Extra `envFrom` sources for the Rollcall container. They are read only when a pod starts.
## @param extraArgs [array] Extra arguments for `rollcall serve`.
## @param initContainers [array] Init containers for the Rollcall pods.
## @param extraContainers [array] Sidecar containers for the Rollcall pods.
## @param extraVolumes [array] Extra volumes for the Rollcall pods.
## @param extraVolumeMounts [array] Extra volume mounts for the Rollcall container.
## @param extraObjects [array] Extra Kubernetes resources, as objects or strings, rendered as templates.
## @param tests.enabled Create the `helm test` pod, which connects a device and calls it.
## @param tests.group Group of the test device.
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
