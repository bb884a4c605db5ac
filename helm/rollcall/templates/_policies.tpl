{{/* Helpers for policies.yaml. */}}

{{/* The `policies` value as a file for `rollcall groups policy apply`. Empty if there are no
policies. */}}
{{- define "rollcall.policyFile" -}}
{{- with .Values.policies }}{{ ternary . (dict "policies" . | toJson) (kindIs "string" .) }}{{ end -}}
{{- end }}

{{/* This revision's number and the groups that it lists, as JSON: {revision, groups: [{namespace,
group}]}. A malformed file yields no groups, and `rollcall` reports the error later. */}}
{{- define "rollcall.policyRevision" -}}
{{- $text := include "rollcall.policyFile" . -}}
{{- $file := dict -}}
{{- if hasPrefix "{" (trim $text) -}}
{{- $file = fromJson $text -}}
{{- else if semverCompare ">=3.17.0-0" .Capabilities.HelmVersion.Version -}}
{{- /* Use `tpl`, because older versions of Helm cannot parse a template that mentions
`fromToml`. */ -}}
{{- $file = tpl "{{ fromToml .text | toJson }}" (dict "text" $text "Template" .Template) | fromJson -}}
{{- end -}}
{{- $groups := list -}}
{{- range kindIs "slice" $file.policies | ternary $file.policies list -}}
{{- if kindIs "map" . -}}
{{- /* Otherwise a rollback would clear the policy of the whole namespace. */ -}}
{{- if and (hasKey . "group") (not .group) -}}
{{- fail "policies: a group is empty. Name a group, or write \"*\" for all groups of the namespace" -}}
{{- end -}}
{{- $groups = append $groups (dict "namespace" (.namespace | default "default" | toString) "group" (.group | default "*" | toString)) -}}
{{- end -}}
{{- end -}}
{{- dict "revision" .Release.Revision "groups" $groups | toJson -}}
{{- end }}

{{/* The `rollcall.policyRevision` of the deployed revision. Empty if that revision has no
policies. */}}
{{- define "rollcall.livePolicyRevision" -}}
{{- include "rollcall.liveConfigMap" . | default "{}" | fromJson | dig "metadata" "annotations" "rollcall/policy-revision" "" -}}
{{- end }}

{{/* The data of the history ConfigMap. `revisions` holds the deployed revision and the latest ten
(Helm's default history limit), in ascending order. `undo-N` is a policy file that clears the policy
of each group that is listed by a later revision but not by revision N. */}}
{{- define "rollcall.policyHistory" -}}
{{- $stored := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-policy-history" (include "rollcall.name" .)) | default dict -}}
{{- $revisions := dig "data" "revisions" "[]" $stored | fromJsonArray -}}
{{- $revisions = append $revisions (include "rollcall.policyRevision" . | fromJson) -}}
{{- $revisions = slice $revisions (max 0 (sub (len $revisions) 10)) -}}
{{- with include "rollcall.livePolicyRevision" . }}{{ $revisions = append $revisions (fromJson .) }}{{ end -}}
{{- $byNumber := dict -}}
{{- range $revisions }}{{ $_ := set $byNumber (printf "%09d" (int .revision)) . }}{{ end -}}
{{- $data := dict -}}
{{- $sorted := list -}}
{{- $later := dict -}}
{{- range keys $byNumber | sortAlpha | reverse -}}
{{- $revision := get $byNumber . -}}
{{- $own := dict -}}
{{- range $revision.groups }}{{ $_ := set $own (toJson .) true }}{{ end -}}
{{- $undo := list -}}
{{- range $group, $_ := $later }}{{ if not (hasKey $own $group) }}{{ $undo = append $undo $group }}{{ end }}{{ end -}}
{{- $_ := set $data (printf "undo-%d" (int $revision.revision)) (printf "{\"policies\":[%s]}" (join "," $undo)) -}}
{{- $later = merge $later $own -}}
{{- $sorted = prepend $sorted $revision -}}
{{- end -}}
{{- set $data "revisions" (toJson $sorted) | toYaml -}}
{{- end }}

{{/* A container that applies a file from the `policies` volume. Arguments: root, name, file. */}}
{{- define "rollcall.policyContainer" -}}
{{- $access := include "rollcall.comingIn" .root | fromYaml -}}
- name: {{ .name }}
  command: [rollcall]
  args: [groups, policy, apply, /etc/rollcall/{{ .file }}, --addr, {{ include "rollcall.apiUrl" .root | quote }}]
  {{- include "rollcall.taskContainer" .root | nindent 2 }}
  {{- with $access.env }}
  env:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  volumeMounts:
    {{- append ($access.volumeMounts | default list) (dict "name" "policies" "mountPath" "/etc/rollcall" "readOnly" true) | toYaml | nindent 4 }}
{{- end }}

{{/* The downward API item that mounts the policy file from the pod's annotation. */}}
{{- define "rollcall.policyItem" -}}
- {path: policies, fieldRef: {fieldPath: "metadata.annotations['rollcall/policies']"}}
{{- end }}

{{/* The pod template of the Job that applies this revision's policies, and removes those that only
later revisions listed. */}}
{{- define "rollcall.policyRevisionPod" -}}
{{- $undo := printf "undo-%d" (int .Release.Revision) -}}
{{- $annotations := dict "rollcall/policies" (include "rollcall.policyFile" .) "rollcall/no-policies" "{}" -}}
metadata:
  {{- include "rollcall.taskMetadata" (dict "root" . "task" "policies" "annotations" $annotations) | nindent 2 }}
spec:
  {{- set (include "rollcall.taskPod" . | fromYaml) "restartPolicy" "OnFailure" | toYaml | nindent 2 }}
  # A pod that keeps failing must not hold quota that a node needs.
  activeDeadlineSeconds: 120
  containers:
    {{- include "rollcall.policyContainer" (dict "root" . "name" "apply" "file" "policies") | nindent 4 }}
    {{- include "rollcall.policyContainer" (dict "root" . "name" "undo" "file" $undo) | nindent 4 }}
  volumes:
    - name: policies
      projected:
        # A later source replaces the files of an earlier one, so the undo file is empty
        # until the history ConfigMap provides it.
        sources:
          - downwardAPI:
              items:
                {{- include "rollcall.policyItem" . | nindent 16 }}
                - {path: {{ $undo }}, fieldRef: {fieldPath: "metadata.annotations['rollcall/no-policies']"}}
          - configMap: {name: {{ include "rollcall.name" . }}-policy-history, optional: true}
    {{- with include "rollcall.comingInVolumes" (dict "root" .) }}
    {{- . | nindent 4 }}
    {{- end }}
{{- end }}
