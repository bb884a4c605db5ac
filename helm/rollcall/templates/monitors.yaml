{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "rollcall.metadata" (dict "root" . "component" "metrics" "labels" $monitoring.serviceMonitor.labels) | nindent 2 }}
spec:
  namespaceSelector:
    matchNames: [{{ .Release.Namespace | quote }}]
  selector:
    matchLabels:
      {{- include "rollcall.selector" . | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: http
      path: /metrics
      {{- include "rollcall.scraping" (dict "root" . "monitor" $monitoring.serviceMonitor) | nindent 6 }}
{{- end }}
{{- if $monitoring.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "rollcall.metadata" (dict "root" . "component" "metrics" "labels" $monitoring.podMonitor.labels) | nindent 2 }}
spec:
  namespaceSelector:
    matchNames: [{{ .Release.Namespace | quote }}]
  selector:
    matchLabels:
      {{- include "rollcall.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      {{- include "rollcall.scraping" (dict "root" . "monitor" $monitoring.podMonitor) | nindent 6 }}
{{- end }}

{{- /* The endpoint fields that both monitors share. The alerts and the dashboard rely on these
`job` and `instance` labels. */}}
{{- define "rollcall.scraping" -}}
{{- if include "rollcall.tlsSecret" .root -}}
scheme: https
# Prometheus connects to the pod's IP address, which is not in the certificate.
tlsConfig: {insecureSkipVerify: true}
{{ end -}}
{{- with .monitor.interval -}}
interval: {{ . }}
{{ end -}}
{{- with .monitor.scrapeTimeout -}}
scrapeTimeout: {{ . }}
{{ end -}}
relabelings:
  - targetLabel: job
    replacement: {{ include "rollcall.name" .root | quote }}
  # The pod's name is also the node's name, and is stable when the IP address changes.
  - sourceLabels: [__meta_kubernetes_pod_name]
    targetLabel: instance
{{- with .monitor.metricRelabelings }}
metricRelabelings:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
