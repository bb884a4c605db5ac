# Every value of a ServiceMonitor, with the monitoring resources in Prometheus's namespace.
access: {open: true}
tls: {secretName: rollcall-tls}
monitoring:
  serviceMonitor:
    enabled: true
    namespace: monitoring
    labels: {release: kps}
    annotations: {example.com/owner: devices}
    interval: 15s
    scrapeTimeout: 10s
    scrapeClass: internal
    tlsConfig: {serverName: rollcall-api, ca: {secret: {name: rollcall-ca, key: ca.crt}}}
    relabelings: [{sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: machine}]
    metricRelabelings: [{action: drop, sourceLabels: [__name__], regex: grpc_server_msg_.*}]
    honorLabels: true
    targetLabels: [app.kubernetes.io/version]
    podTargetLabels: [app.kubernetes.io/component]
    sampleLimit: 1000000
    targetLimit: 100
    labelLimit: 30
    labelNameLengthLimit: 100
    labelValueLengthLimit: 300
  rules: {enabled: true, namespace: monitoring, annotations: {example.com/owner: devices}}
  dashboard: {enabled: true, namespace: monitoring}
