{{- $rules := .Values.monitoring.rules }}
{{- if $rules.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "rollcall.metadata" (dict "root" . "component" "metrics" "namespace" $rules.namespace "labels" $rules.labels "annotations" $rules.annotations) | nindent 2 }}
spec:
  groups:
    - name: {{ include "rollcall.name" . | quote }}
      rules:
        {{- include "rollcall.alerts" . | nindent 8 }}
    {{- with $rules.extraGroups }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
