{{- /* Allows egress from the pods of Jobs and `helm test` in a namespace that denies it by
default. */}}
{{- $egress := .Values.networkPolicy.egress | default dict }}
{{- if and .Values.networkPolicy.enabled $egress.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "jobs") | nindent 2 }}
spec:
  {{- include "rollcall.jobsEgress" (dict "root" .) | nindent 2 }}
{{- if include "rollcall.asks" . }}
---
{{- /* The scale-down check runs before the upgrade, when the policy above may not exist yet. */}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "rollcall.hookMetadata" (dict "root" . "suffix" "scale-down" "weight" -2) | nindent 2 }}
spec:
  {{- include "rollcall.jobsEgress" (dict "root" . "task" "scale-down") | nindent 2 }}
{{- end }}
{{- if and (.Values.backup).enabled (.Values.backup).upload }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "backup" "component" "backup") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "rollcall.testSelector" . | nindent 6 }}
      rollcall/task: backup
  policyTypes: [Egress]
  egress:
    {{- $egress.uploadRules | default (list dict) | toYaml | nindent 4 }}
{{- end }}
{{- end }}

{{- /* The spec of a policy that lets Jobs reach the nodes, DNS and `networkPolicy.egress.rules`.
Arguments: root, and optionally task (selects a single Job). */}}
{{- define "rollcall.jobsEgress" -}}
podSelector:
  matchLabels:
    {{- include "rollcall.testSelector" .root | nindent 4 }}
    {{- with .task }}
    rollcall/task: {{ . }}
    {{- end }}
policyTypes: [Egress]
egress:
  - to:
      - podSelector:
          matchLabels:
            {{- include "rollcall.selector" .root | nindent 12 }}
    ports:
      - {port: 7400, protocol: TCP}
      - {port: 7401, protocol: TCP}
  - ports:
      - {port: 53, protocol: UDP}
      - {port: 53, protocol: TCP}
  {{- with .root.Values.networkPolicy.egress.rules }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
