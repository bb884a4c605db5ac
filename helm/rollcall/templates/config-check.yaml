{{- if ne (toString .Values.configCheck) "false" }}
{{- /* Validates the settings and policies before any pod is replaced. */}}
{{- $name := include "rollcall.name" . }}
{{- $annotations := include "rollcall.configAnnotation" . | fromYaml }}
{{- $policies := include "rollcall.policyFile" . }}
{{- with $policies }}{{ $_ := set $annotations "rollcall/policies" . }}{{ end }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "rollcall.hookMetadata" (dict "root" . "suffix" "config-check" "weight" -1) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 120
  template:
    metadata:
      {{- include "rollcall.taskMetadata" (dict "root" . "offline" true "annotations" $annotations) | nindent 6 }}
    spec:
      {{- include "rollcall.taskPod" . | nindent 6 }}
      containers:
        - name: check
          command: [rollcall]
          # Skip the files that the settings refer to. They are in Secrets, which nodes reload.
          args: {{ concat (list "config" "check" "--without-files" "--config" "/etc/rollcall/rollcall.toml") .Values.extraArgs | toJson }}
          {{- include "rollcall.taskContainer" . | nindent 10 }}
          env:
            {{- include "rollcall.env" (dict "root" . "component" "node" "pod" (printf "%s-0" $name)) | nindent 12 }}
            {{- if $policies }}
            - {name: POLICIES_FILE, value: /etc/rollcall-policies/policies}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom:
            {{- include "rollcall.optionalSources" . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: config, mountPath: /etc/rollcall, readOnly: true}
            {{- if $policies }}
            - {name: policies, mountPath: /etc/rollcall-policies, readOnly: true}
            {{- end }}
      volumes:
        {{- include "rollcall.configVolume" . | nindent 8 }}
        {{- if $policies }}
        - name: policies
          downwardAPI:
            items:
              {{- include "rollcall.policyItem" . | nindent 14 }}
        {{- end }}
{{- end }}

{{- /* Marks the sources of environment variables as optional, because an upgrade creates its
ConfigMaps only after this Job has run. */}}
{{- define "rollcall.optionalSources" -}}
{{- $sources := deepCopy . -}}
{{- range $sources -}}
{{- range $source := list .configMapRef .secretRef (dig "valueFrom" "configMapKeyRef" nil .) (dig "valueFrom" "secretKeyRef" nil .) -}}
{{- if $source }}{{ $_ := set $source "optional" true }}{{ end -}}
{{- end -}}
{{- end -}}
{{- toYaml $sources -}}
{{- end }}
