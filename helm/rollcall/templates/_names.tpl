{{/* Names and labels.

`helm upgrade --reuse-values` uses the defaults of the previous chart, so values that were added
since may be missing. All templates read such values as `(.Values.new).field`. */}}

{{/* The prefix of all resource names. It is truncated to leave space for "-learner", a pod ordinal
and a revision hash. */}}
{{- define "rollcall.name" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (contains $chart .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{/* The labels that select this release's voters and learners. Never change them: a StatefulSet's
selector is immutable. */}}
{{- define "rollcall.selector" -}}
app.kubernetes.io/name: {{ .Values.selectorName | default "rollcall" | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The labels of every resource. */}}
{{- define "rollcall.labels" -}}
{{ include "rollcall.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/part-of: rollcall
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* A resource's metadata. Arguments: root, and optionally name or suffix, namespace, component,
annotations and labels. */}}
{{- define "rollcall.metadata" -}}
{{- $home := .root.Release.Namespace -}}
{{- $namespace := .namespace | default $home -}}
{{- /* Releases of the same name may share another namespace, so there the name includes their own. */ -}}
{{- $origin := eq $namespace $home | ternary "" $home -}}
name: {{ list (.name | default (include "rollcall.name" .root)) .suffix $origin | compact | join "-" | quote }}
namespace: {{ $namespace | quote }}
labels:
  {{- include "rollcall.labels" .root | nindent 2 }}
  {{- with .component }}
  app.kubernetes.io/component: {{ . }}
  {{- end }}
  {{- with .labels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with merge (dict) (.annotations | default dict) .root.Values.commonAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "rollcall.serviceAccountName" -}}
{{- $made := ternary (include "rollcall.name" .) "default" .Values.serviceAccount.create -}}
{{- .Values.serviceAccount.name | default $made -}}
{{- end }}

{{- define "rollcall.image" -}}
{{- $image := .Values.image -}}
{{- $path := $image.repository -}}
{{- with .Values.global.imageRegistry }}{{ $path = printf "%s/%s" . (trimPrefix "localhost/" $path) }}{{ end -}}
{{- if $image.digest -}}
{{ $path }}@{{ $image.digest }}
{{- else -}}
{{ $path }}:{{ $image.tag | default .Chart.AppVersion }}
{{- end -}}
{{- end }}

{{/* The image pull Secrets, global ones first. Each entry is a string or an object with a
`name`. */}}
{{- define "rollcall.pullSecrets" -}}
{{- $names := list -}}
{{- range concat (.Values.global.imagePullSecrets | default list) .Values.image.pullSecrets -}}
{{- $names = append $names (kindIs "map" . | ternary (get (kindIs "map" . | ternary . dict) "name") .) -}}
{{- end }}
{{- with uniq $names }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The `storageClassName` field of a claim. Arguments: root, class, set (the StatefulSet's name).
The class `-` means no class, for manually provisioned volumes.

An explicit class takes precedence. Otherwise an existing StatefulSet keeps its class, which is
immutable, so the `global` values apply only to new StatefulSets. */}}
{{- define "rollcall.storageClass" -}}
{{- $global := .root.Values.global -}}
{{- $existing := lookup "apps/v1" "StatefulSet" .root.Release.Namespace .set | default dict -}}
{{- $claim := first (dig "spec" "volumeClaimTemplates" list $existing) -}}
{{- if and $claim (not .class) -}}
{{- with pick $claim.spec "storageClassName" }}{{ toYaml . }}{{ end -}}
{{- else -}}
{{- with .class | default $global.storageClass | default $global.defaultStorageClass -}}
storageClassName: {{ eq . "-" | ternary "" . | quote }}
{{- end -}}
{{- end -}}
{{- end }}

{{/* The DNS domain of the pods, whose names are `<pod>.<domain>`. */}}
{{- define "rollcall.domain" -}}
{{ include "rollcall.name" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Non-empty if the release can have learners. */}}
{{- define "rollcall.hasLearners" -}}
{{- if or .Values.learners.autoscaled (gt (int .Values.learners.replicas) 0) -}}
yes
{{- end -}}
{{- end }}

{{/* Replaces {pod}, {index} and {hostname} in a string. Arguments: text, pod, index, hostname. */}}
{{- define "rollcall.perPod" -}}
{{- .text | replace "{hostname}" (.hostname | default "") | replace "{pod}" .pod | replace "{index}" .index -}}
{{- end }}

{{/* The name of the TLS Secret for the API, device and HTTP listeners. Empty if TLS is
disabled. */}}
{{- define "rollcall.tlsSecret" -}}
{{- if .Values.tls.certManager.enabled -}}
{{ include "rollcall.name" . }}-tls
{{- else -}}
{{ .Values.tls.secretName }}
{{- end -}}
{{- end }}

{{/* The name of the TLS Secret for traffic between nodes. */}}
{{- define "rollcall.peerTlsSecret" -}}
{{- if .Values.tls.certManager.enabled -}}
{{ include "rollcall.name" . }}-peer-tls
{{- else -}}
{{ .Values.tls.peerSecretName | default .Values.tls.secretName }}
{{- end -}}
{{- end }}
