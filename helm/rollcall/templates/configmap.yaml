{{- include "rollcall.check" . -}}
{{- /* The next upgrade adds this annotation to the history in policies.yaml. */ -}}
{{- $annotations := dict -}}
{{- if .Values.policies }}{{ $_ := set $annotations "rollcall/policy-revision" (include "rollcall.policyRevision" .) }}{{ end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "rollcall.metadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
data:
  {{- /* A copy of the settings, for reference. Pods read theirs from an annotation. */}}
  {{- toYaml (dict "rollcall.toml" (include "rollcall.toml" .)) | nindent 2 }}
  {{- /* Without a cluster to look up, as under Argo CD, the time would differ in each rendering. */}}
  {{- if lookup "v1" "ConfigMap" .Release.Namespace "" }}
  {{- $live := include "rollcall.liveConfigMap" . | default "{}" | fromJson }}
  bootstrap-until: {{ dig "data" "bootstrap-until" (dateInZone "2006-01-02T15:04:05Z" (now | dateModify "24h") "UTC") $live | quote }}
  {{- end }}
