{{- $dashboard := .Values.monitoring.dashboard }}
{{- if $dashboard.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "dashboard" "component" "metrics" "namespace" $dashboard.namespace "labels" $dashboard.labels "annotations" $dashboard.annotations) | nindent 2 }}
data:
  rollcall.json: |
    {{- .Files.Get "dashboards/rollcall.json" | nindent 4 }}
{{- end }}
