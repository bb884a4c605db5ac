{{/* Helpers for task pods: the short-lived pods of the chart's Jobs and of `helm test`. */}}

{{/* The labels of task pods. They differ from the nodes' labels, so that no Service selects a task
pod. */}}
{{- define "rollcall.testSelector" -}}
app.kubernetes.io/name: {{ .Values.selectorName | default "rollcall" }}-test
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: test
{{- end }}

{{/* The labels and annotations that control sidecar injection by a service mesh, as YAML.
Arguments: root, offline (true if the pod does not connect to the nodes).

An ordinary sidecar never exits, so its Job would never finish. Pods therefore opt out of injection.
With `jobs.meshSidecar`, pods that are not offline request a native sidecar instead. */}}
{{- define "rollcall.meshMarks" -}}
{{- if and (.root.Values.jobs).meshSidecar (not .offline) -}}
labels: {}
annotations:
  sidecar.istio.io/nativeSidecar: "true"
  config.alpha.linkerd.io/proxy-enable-native-sidecar: "true"
  config.beta.linkerd.io/proxy-enable-native-sidecar: "true"
{{- else -}}
labels:
  sidecar.istio.io/inject: "false"
  kuma.io/sidecar-injection: disabled
annotations:
  linkerd.io/inject: disabled
  consul.hashicorp.com/connect-inject: "false"
{{- end -}}
{{- end }}

{{/* A task pod's metadata. Arguments: root, and optionally task (a label that identifies the Job),
offline, labels and annotations. */}}
{{- define "rollcall.taskMetadata" -}}
{{- $jobs := .root.Values.jobs | default dict -}}
{{- $labels := merge (dict) (.labels | default dict) ($jobs.labels | default dict) .root.Values.commonLabels -}}
{{- $annotations := merge (dict) (.annotations | default dict) ($jobs.annotations | default dict) -}}
{{- with .task }}{{ $_ := set $labels "rollcall/task" . }}{{ end -}}
{{- /* The user's keys take precedence. Meshes read some keys as both a label and an annotation, so
either form replaces the chart's key. */ -}}
{{- $mesh := include "rollcall.meshMarks" . | fromYaml -}}
{{- range concat (keys $labels) (keys $annotations) }}{{ $_ := unset $mesh.labels . }}{{ $_ := unset $mesh.annotations . }}{{ end -}}
labels:
  {{- include "rollcall.testSelector" .root | nindent 2 }}
  {{- with merge $labels $mesh.labels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
annotations:
  {{- merge $annotations $mesh.annotations | toYaml | nindent 2 }}
{{- end }}

{{/* Task pods inherit the nodes' node affinity, but not their anti-affinity, which could exclude
every machine. */}}
{{- define "rollcall.taskAffinity" -}}
{{- if (.Values.jobs).affinity -}}
{{- tpl (toYaml .Values.jobs.affinity) . -}}
{{- else -}}
{{- $nodes := include "rollcall.affinity" (dict "root" . "component" "node") | fromYaml -}}
{{- with pick ($nodes.affinity | default dict) "nodeAffinity" }}{{ toYaml . }}{{ end -}}
{{- end -}}
{{- end }}

{{/* A task pod's spec, without containers and volumes. It uses a ServiceAccount only if the chart
does not create it, because hooks run before the release's resources exist. */}}
{{- define "rollcall.taskPod" -}}
restartPolicy: Never
{{- if and .Values.serviceAccount.name (not .Values.serviceAccount.create) }}
serviceAccountName: {{ .Values.serviceAccount.name | quote }}
{{- end }}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- include "rollcall.pullSecrets" . }}
{{- with (.Values.jobs).priorityClassName | default .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with include "rollcall.taskAffinity" . }}
affinity:
  {{- . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The resources of a task container. The defaults repeat values.yaml, because `--reuse-values`
from an older chart omits them. */}}
{{- define "rollcall.taskResources" -}}
{{- $defaults := dict "requests" (dict "cpu" "50m" "memory" "64Mi") "limits" (dict "cpu" "1" "memory" "256Mi") -}}
{{- dig "resources" $defaults (.Values.jobs | default dict) | toYaml -}}
{{- end }}

{{/* The fields that all task containers share. */}}
{{- define "rollcall.taskContainer" -}}
image: {{ include "rollcall.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- with include "rollcall.taskResources" . | fromYaml }}
resources:
  {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  {{- toYaml .Values.containerSecurityContext | nindent 2 }}
{{- end }}

{{/* The API URL for task pods. */}}
{{- define "rollcall.apiUrl" -}}
{{- $scheme := ternary "https" "http" (not (empty (include "rollcall.tlsSecret" .))) -}}
{{ $scheme }}://{{ include "rollcall.name" . }}-api.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:{{ .Values.api.service.port }}
{{- end }}

{{/* The environment variables and mounts that give a task container its token and CA
certificate. */}}
{{- define "rollcall.comingIn" -}}
{{- include "rollcall.comingInBy" (dict "root" . "prefix" "ROLLCALL_") }}
{{- end }}

{{- define "rollcall.comingInAsADevice" -}}
{{- include "rollcall.comingInBy" (dict "root" . "prefix" "ROLLCALL_AGENT_") }}
{{- end }}

{{- define "rollcall.comingInBy" -}}
{{- $values := .root.Values }}
{{- $tls := include "rollcall.tlsSecret" .root }}
{{- if or $tls $values.access.tokenSecretName -}}
env:
  {{- if $tls }}
  - {name: {{ .prefix }}CA, value: /etc/rollcall-tls/ca.crt}
  {{- end }}
  {{- if $values.access.tokenSecretName }}
  - {name: {{ .prefix }}TOKEN_FILE, value: /etc/rollcall-token/token}
  {{- end }}
{{- end }}
{{- if or $tls $values.access.tokenSecretName }}
volumeMounts:
  {{- if $tls }}
  - {name: tls, mountPath: /etc/rollcall-tls, readOnly: true}
  {{- end }}
  {{- if $values.access.tokenSecretName }}
  - {name: token, mountPath: /etc/rollcall-token, readOnly: true}
  {{- end }}
{{- end }}
{{- end }}

{{/* The Secret volumes for `rollcall.comingIn`. Arguments: root, optional. A pod waits for a
missing Secret, unless `optional` is set, in which case its command reports the missing file. */}}
{{- define "rollcall.comingInVolumes" -}}
{{- $optional := .optional | default false -}}
{{- with include "rollcall.tlsSecret" .root -}}
- name: tls
  secret: {secretName: {{ . | quote }}, items: [{key: ca.crt, path: ca.crt}], optional: {{ $optional }}}
{{ end }}
{{- with .root.Values.access.tokenSecretName -}}
- name: token
  secret: {secretName: {{ . | quote }}, items: [{key: token, path: token}], defaultMode: 0440, optional: {{ $optional }}}
{{- end }}
{{- end }}
