{{/* Helpers for Helm hooks. Rollbacks have no hooks, because Helm leaves the release locked if a
rollback hook cannot run.

The pre-upgrade hooks run in order of weight:
  -2  delete the previous policy Job (policies.yaml), and allow egress for the scale-down check
      (networkpolicy-jobs.yaml)
  -1  validate the settings and policies (config-check.yaml)
   0  run the scale-down check (scale-down.yaml)
   1  record the groups that this revision lists (policies.yaml), and delete StatefulSets without a
      ready pod (repair.yaml) */}}

{{/* The release's live ConfigMap, as JSON. Empty during an install, and when rendering without a
cluster. */}}
{{- define "rollcall.liveConfigMap" -}}
{{- if .Release.IsUpgrade -}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (include "rollcall.name" .) }}{{ toJson . }}{{ end -}}
{{- end -}}
{{- end }}

{{/* A hook's metadata. Arguments: root, name or suffix, and optionally events (default:
pre-upgrade), weight and deleteWhen (default: hook-succeeded).

`helm uninstall` does not delete hooks. Making the release's ConfigMap their owner lets Kubernetes
garbage-collect them. */}}
{{- define "rollcall.hookMetadata" -}}
{{- $deleteWhen := hasKey . "deleteWhen" | ternary .deleteWhen "hook-succeeded" -}}
{{- $annotations := dict "helm.sh/hook" (.events | default "pre-upgrade") "helm.sh/hook-weight" (.weight | default 0 | toString) -}}
{{- $_ := set $annotations "helm.sh/hook-delete-policy" (list "before-hook-creation" $deleteWhen | compact | join ",") -}}
{{- $_ := set $annotations "helm.sh/hook-output-log-policy" "hook-failed" -}}
{{- include "rollcall.metadata" (dict "root" .root "name" .name "suffix" .suffix "annotations" $annotations) }}
{{- with (include "rollcall.liveConfigMap" .root | default "{}" | fromJson).metadata }}
ownerReferences:
  - {apiVersion: v1, kind: ConfigMap, name: {{ .name | quote }}, uid: {{ .uid | quote }}}
{{- end }}
{{- end }}

{{/* A pod template for hooks whose only purpose is to delete a resource. Helm deletes any resource
with a hook's kind and name before it creates the hook, and deletes the hook once it succeeds. Such
a hook runs no pods, but admission policies still validate its template. */}}
{{- define "rollcall.unusedPod" -}}
metadata:
  {{- include "rollcall.taskMetadata" (dict "root" .root) | nindent 2 }}
spec:
  {{- set (include "rollcall.taskPod" .root | fromYaml) "restartPolicy" .restartPolicy | toYaml | nindent 2 }}
  containers:
    - name: unused
      args: [--version]
      {{- include "rollcall.taskContainer" .root | nindent 6 }}
{{- end }}
