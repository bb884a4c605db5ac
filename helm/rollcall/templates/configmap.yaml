{{- include "rollcall.check" . -}}
{{- /* A copy of the settings, for reference. Pods from older charts mount this ConfigMap, so it
keeps its previous data for as long as any of them may exist. */ -}}
{{- $name := include "rollcall.name" . -}}
{{- $data := dict "rollcall.toml" (include "rollcall.toml" .) -}}
{{- $old := lookup "v1" "ConfigMap" .Release.Namespace $name | default dict -}}
{{- if and $old.data (include "rollcall.mountsConfigMap" .) -}}
{{- $data = $old.data -}}
{{- end -}}
{{- /* The next upgrade adds this annotation to the history in policies.yaml. */ -}}
{{- $annotations := dict -}}
{{- if .Values.policies }}{{ $_ := set $annotations "rollcall/policy-revision" (include "rollcall.policyRevision" .) }}{{ end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "rollcall.metadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
data:
  {{- toYaml $data | nindent 2 }}

{{- /* Non-empty if any pod may still mount the ConfigMap: a StatefulSet's template mounts it, or
some pods belong to an earlier revision. This compares pod counts, because `currentRevision` never
advances with `OnDelete`. */}}
{{- define "rollcall.mountsConfigMap" -}}
{{- $root := . -}}
{{- range list "" "-learner" -}}
{{- $set := lookup "apps/v1" "StatefulSet" $root.Release.Namespace (printf "%s%s" (include "rollcall.name" $root) .) | default dict -}}
{{- $status := $set.status | default dict -}}
{{- $mounts := false -}}
{{- range dig "spec" "template" "spec" "volumes" list $set }}{{ if .configMap }}{{ $mounts = or $mounts (eq .name "config") }}{{ end }}{{ end -}}
{{- if or $mounts (ne (int $status.updatedReplicas) (int $status.replicas)) -}}
yes
{{- end -}}
{{- end -}}
{{- end }}
