{{/* The configuration file, which is identical for all pods. Per-pod settings are environment
variables. */}}
{{- define "rollcall.toml" -}}
# Made by the chart. `rollcall config print` in a pod shows the effective settings and their sources.
data_dir = "/var/lib/rollcall"
join = {{ include "rollcall.join" . }}
voters = {{ ternary 5 3 (eq (int .Values.replicas) 5) }}
api_addr = "{{ .Values.listenAddress }}:7400"
device_addr = "{{ .Values.listenAddress }}:7401"
peer_addr = "{{ .Values.listenAddress }}:7402"
http_addr = "{{ .Values.listenAddress }}:7403"
drain_grace = "{{ int .Values.drainGraceSeconds }}s"
insecure = {{ .Values.insecure }}
{{- with .Values.device.trustedProxies }}
device_trusted_proxies = {{ toJson . }}
{{- end }}
{{- with .Values.api.trustedProxies }}
api_trusted_proxies = {{ toJson . }}
{{- end }}
{{- if (.Values.mqtt).enabled }}
mqtt_addr = "{{ .Values.listenAddress }}:7404"
mqtt_trusted_proxies = {{ toJson .Values.mqtt.trustedProxies }}
{{- end }}
{{- with .Values.sekiro }}
{{- if .enabled }}
sekiro_addr = "{{ $.Values.listenAddress }}:5612"
sekiro_plain_text = {{ .plainText }}
sekiro_trusted_proxies = {{ toJson .trustedProxies }}
{{- end }}
{{- end }}
{{- with include "rollcall.origins" . | fromJsonArray }}
allowed_origins = {{ toJson . }}
{{- end }}
{{- if .Values.access.secretName }}
access = "/etc/rollcall-access/access.toml"
{{- else if .Values.access.open }}
access = "open"
{{- end }}
{{- if include "rollcall.tlsSecret" . }}
tls_cert = "/etc/rollcall-tls/tls.crt"
tls_key = "/etc/rollcall-tls/tls.key"
peer_cert = "/etc/rollcall-peer-tls/tls.crt"
peer_key = "/etc/rollcall-peer-tls/tls.key"
peer_ca = "/etc/rollcall-peer-tls/ca.crt"
{{- if .Values.tls.clientCaSecretName }}
client_ca = "/etc/rollcall-client-ca/ca.crt"
{{- end }}
{{- end }}
{{- range $key, $value := .Values.config }}
{{ $key }} = {{ $value | toJson }}
{{- end }}
{{- end }}

{{/* The value of `allowed_origins`, as JSON. A node without TLS accepts HTTP/1.1 requests only for
known host names, so the list also includes the names of the Services, Ingresses and
HTTPRoutes. */}}
{{- define "rollcall.origins" -}}
{{- $origins := .Values.allowedOrigins | default list -}}
{{- $name := include "rollcall.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- if .Values.insecure -}}
{{- $hosts := list (print $name "-api") (print $name "-device") (print $name "-api." $namespace) (print $name "-api-headless." $namespace) (print $name "-device." $namespace) (print $name "-websocket." $namespace) (print "*." $namespace ".svc") (print "*.svc." .Values.clusterDomain) -}}
{{- $websocket := .Values.device.websocket | default (dict "ingress" dict "httpRoute" dict) -}}
{{- range list $websocket.ingress.hosts $websocket.httpRoute.hostnames .Values.api.ingress.hosts (.Values.api.httpRoute).hostnames -}}
{{- $hosts = concat $hosts (. | default list) -}}
{{- end -}}
{{- range $hosts -}}
{{- $origins = append $origins (printf "http://%s:*" .) -}}
{{- end -}}
{{- end -}}
{{- $sekiro := .Values.sekiro | default dict -}}
{{- if and $sekiro.enabled (or .Values.insecure $sekiro.plainText) -}}
{{- range list (print $name "-sekiro") (print $name "-sekiro." $namespace) (print $name "-sekiro." $namespace ".svc") (print $name "-sekiro." $namespace ".svc." .Values.clusterDomain) -}}
{{- $origins = append $origins (printf "http://%s:*" .) -}}
{{- end -}}
{{- end -}}
{{- $origins | uniq | toJson -}}
{{- end }}

{{/* The configuration file is a pod annotation, mounted through the downward API. A shared
ConfigMap would also change the settings of pods from the previous revision. */}}
{{- define "rollcall.configAnnotation" -}}
rollcall/config: |
  {{- include "rollcall.toml" . | nindent 2 }}
{{- end }}

{{- define "rollcall.configVolume" -}}
- name: config
  downwardAPI:
    items:
      - {path: rollcall.toml, fieldRef: {fieldPath: "metadata.annotations['rollcall/config']"}}
{{- end }}

{{/* The peer addresses of all voters, as JSON. Every node gets the same list. */}}
{{- define "rollcall.join" -}}
{{- $peers := list -}}
{{- range until (int .Values.replicas) -}}
{{- $peers = append $peers (printf "%s-%d.%s:7402" (include "rollcall.name" $) . (include "rollcall.domain" $)) -}}
{{- end -}}
{{- concat $peers .Values.extraJoin | toJson -}}
{{- end }}

{{/* A node's environment variables. Arguments: root, component, and optionally pod (a fixed pod
name, for the Job that only validates the settings). */}}
{{- define "rollcall.env" -}}
{{- $values := .root.Values -}}
{{- $own := printf "$(POD_NAME).%s" (include "rollcall.domain" .root) -}}
- name: POD_NAME
  {{- with .pod }}
  value: {{ . }}
  {{- else }}
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
  {{- end }}
- name: ROLLCALL_NAME
  value: $(POD_NAME)
- name: ROLLCALL_BOOTSTRAP_EXPECT
  value: {{ ternary (int $values.replicas) 0 (and $values.bootstrap (eq .component "node")) | quote }}
{{- $extra := list }}
{{- range $values.extraEnv }}
{{- $extra = append $extra .name }}
{{- end }}
{{- if not (or .pod (has "POD_ZONE" $extra)) }}
- name: POD_ZONE
  {{- with $values.zone }}
  value: {{ . | quote }}
  {{- else }}
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['{{ $values.zoneKey }}']
  {{- end }}
{{- end }}
{{- if eq .component "learner" }}
- name: ROLLCALL_NEVER_VOTES
  value: "true"
{{- end }}
{{- if eq (toString $values.persistence.enabled) "false" }}
- name: ROLLCALL_LEAVE_ON_STOP
  value: always
{{- else if and (eq .component "learner") $values.learners.leaveOnStop }}
- name: ROLLCALL_LEAVE_ON_STOP
  value: learners
{{- end }}
{{- if and (eq .component "node") (ne (toString $values.persistence.enabled) "false") }}
- name: POD_BOOTSTRAP_UNTIL
  valueFrom:
    configMapKeyRef: {name: {{ include "rollcall.name" .root | quote }}, key: bootstrap-until, optional: true}
{{- end }}
{{- if eq $values.persistence.whenScaled "Delete" }}
{{- /* A pod that was removed by a scale-down may return with an empty volume while it is still a
voter. */}}
- name: POD_REPLACE_LOST_DISK
  value: "true"
{{- end }}
- name: ROLLCALL_ADVERTISE_API_ADDR
  value: {{ $own }}:7400
- name: ROLLCALL_ADVERTISE_PEER_ADDR
  value: {{ $own }}:7402
- name: ROLLCALL_ADVERTISE_HTTP_ADDR
  value: {{ $own }}:7403
{{- if eq $values.device.external "perPod" }}
{{- $hostname := $values.device.perPod.hostname }}
{{- if contains "{index}" $hostname }}
- name: POD_INDEX
  {{- if .pod }}
  value: "0"
  {{- else }}
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
  {{- end }}
{{- end }}
- name: ROLLCALL_ADVERTISE_DEVICE_ADDR
  value: {{ include "rollcall.perPod" (dict "text" $hostname "pod" "$(POD_NAME)" "index" "$(POD_INDEX)") }}:{{ $values.device.service.port }}
{{- end }}
{{- if include "rollcall.tlsSecret" .root }}
- name: ROLLCALL_ADDR
  value: https://{{ $own }}:7400
- name: ROLLCALL_CA
  value: /etc/rollcall-tls/ca.crt
{{- end }}
{{- if $values.access.tokenSecretName }}
- name: ROLLCALL_TOKEN_FILE
  value: /etc/rollcall-token/token
{{- end }}
{{- with $values.extraEnv }}
{{ if $.pod }}{{ include "rollcall.optionalSources" . }}{{ else }}{{ toYaml . }}{{ end }}
{{- end }}
{{- end }}
