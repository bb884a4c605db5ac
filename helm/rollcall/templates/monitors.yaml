{{- $monitors := dict "ServiceMonitor" .Values.monitoring.serviceMonitor "PodMonitor" .Values.monitoring.podMonitor }}
{{- range $kind, $monitor := $monitors }}
{{- if $monitor.enabled }}
{{- $isService := eq $kind "ServiceMonitor" }}
apiVersion: monitoring.coreos.com/v1
kind: {{ $kind }}
metadata:
  {{- include "rollcall.metadata" (merge (dict "root" $ "component" "metrics") (pick $monitor "namespace" "labels" "annotations")) | nindent 2 }}
spec:
  {{- range list "scrapeClass" "targetLabels" "podTargetLabels" "sampleLimit" "targetLimit" "labelLimit" "labelNameLengthLimit" "labelValueLengthLimit" }}
  {{- if get $monitor . }}
  {{ . }}: {{ get $monitor . | toJson }}
  {{- end }}
  {{- end }}
  namespaceSelector:
    matchNames: [{{ $.Release.Namespace | quote }}]
  selector:
    matchLabels:
      {{- include "rollcall.selector" $ | nindent 6 }}
      {{- if $isService }}
      app.kubernetes.io/component: metrics
      {{- end }}
  {{ $isService | ternary "endpoints" "podMetricsEndpoints" }}:
    - port: http
      path: /metrics
      {{- if include "rollcall.tlsSecret" $ }}
      scheme: https
      {{- /* Prometheus connects to the pod's IP address, which is not in the certificate. */}}
      tlsConfig: {{ $monitor.tlsConfig | default (dict "insecureSkipVerify" true) | toJson }}
      {{- end }}
      {{- range list "interval" "scrapeTimeout" "honorLabels" "metricRelabelings" }}
      {{- if get $monitor . }}
      {{ . }}: {{ get $monitor . | toJson }}
      {{- end }}
      {{- end }}
      relabelings:
        {{- with $monitor.relabelings }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        # These rules come last, because the alerts and the dashboard rely on their labels.
        - sourceLabels: [__meta_kubernetes_namespace]
          targetLabel: namespace
        - targetLabel: job
          replacement: {{ include "rollcall.name" $ | quote }}
        # The pod's name is also the node's name, and is stable when the IP address changes.
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
{{- end }}
{{- end }}
