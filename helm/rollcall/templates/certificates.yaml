{{- if .Values.tls.certManager.enabled }}
{{- $name := include "rollcall.name" . }}
{{- $manager := .Values.tls.certManager }}
{{- $inside := printf "%s.svc.%s" .Release.Namespace .Values.clusterDomain }}
{{- $names := list }}
{{- range concat (list "api" "api-headless" "device") (empty (include "rollcall.hasWebsocket" .) | ternary list (list "websocket")) (empty (.Values.mqtt).enabled | ternary list (list "mqtt")) }}
{{- $names = concat $names (list (printf "%s-%s.%s" $name . $inside) (printf "%s-%s.%s.svc" $name . $.Release.Namespace)) }}
{{- end }}
{{- $names = append $names (printf "*.%s" (include "rollcall.domain" .)) }}
{{- if eq .Values.device.external "perPod" }}
{{- range $at := until (int .Values.replicas) }}
{{- $names = append $names (include "rollcall.perPod" (dict "text" $.Values.device.perPod.hostname "pod" (printf "%s-%d" $name $at) "index" (toString $at))) }}
{{- end }}
{{- range $at := until (int .Values.learners.replicas) }}
{{- $names = append $names (include "rollcall.perPod" (dict "text" $.Values.device.perPod.hostname "pod" (printf "%s-learner-%d" $name $at) "index" (toString $at))) }}
{{- end }}
{{- end }}
# The server certificate that callers and devices see.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "tls") | nindent 2 }}
spec:
  secretName: {{ include "rollcall.tlsSecret" . }}
  issuerRef:
    {{- toYaml $manager.issuerRef | nindent 4 }}
  {{- include "rollcall.certificate" . | nindent 2 }}
  usages: [digital signature, server auth]
  dnsNames:
    {{- concat $names $manager.dnsNames | uniq | toYaml | nindent 4 }}
---
# A dedicated CA that issues certificates only to this release's nodes.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "self-signed") | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "peer-ca") | nindent 2 }}
spec:
  secretName: {{ $name }}-peer-ca
  isCA: true
  commonName: {{ printf "%s peers" $name | trunc 64 }}
  # Nodes must trust both CAs while this one is replaced. See "Replace the peer CA" in
  # docs/kubernetes/operations.md.
  duration: 87600h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed, kind: Issuer}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "peers") | nindent 2 }}
spec:
  ca: {secretName: {{ $name }}-peer-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "peer-tls") | nindent 2 }}
spec:
  secretName: {{ include "rollcall.peerTlsSecret" . }}
  issuerRef: {name: {{ $name }}-peers, kind: Issuer}
  {{- include "rollcall.certificate" . | nindent 2 }}
  # Nodes reject a peer certificate unless it allows both server and client authentication.
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - {{ printf "*.%s" (include "rollcall.domain" .) | quote }}
{{- end }}

{{- /* The fields that both node certificates share. */}}
{{- define "rollcall.certificate" -}}
{{- $manager := .Values.tls.certManager -}}
duration: {{ $manager.duration }}
renewBefore: {{ $manager.renewBefore }}
privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
{{- end }}
