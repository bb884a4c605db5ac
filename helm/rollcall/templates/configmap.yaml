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
