{{- if .Values.tests.enabled }}
{{- $name := include "rollcall.name" . }}
{{- $scheme := ternary "https" "http" (not (empty (include "rollcall.tlsSecret" .))) }}
{{- $device := printf "%s-helm-test" $name }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace | quote }}
  {{- /* Helm 3 deletes a hook before `helm test --logs` reads its log, so the pod must be
  kept. */}}
  {{- $isHelm3 := hasPrefix "v3." .Capabilities.HelmVersion.Version }}
  {{- $deleteWhen := ternary "before-hook-creation" "before-hook-creation,hook-succeeded" $isHelm3 }}
  {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" $deleteWhen "helm.sh/hook-output-log-policy" "hook-failed" }}
  {{- $labels := dict "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_") }}
  {{- include "rollcall.taskMetadata" (dict "root" . "labels" $labels "annotations" $hook) | nindent 2 }}
spec:
  {{- include "rollcall.taskPod" . | nindent 2 }}
  terminationGracePeriodSeconds: 5
  activeDeadlineSeconds: 120
  initContainers:
    # The test device is a native sidecar, so it runs until the call has finished.
    - name: device
      restartPolicy: Always
      command: [rollcall-agent]
      args:
        - --server={{ $scheme }}://{{ $name }}-device.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:{{ .Values.device.service.port }}
        - --device-id={{ $device }}
        - --group={{ .Values.tests.group }}
        # Without this label, RollcallGroupOffline would fire after the test.
        - --label=intermittent=true
        - --action=echo=echo
        - --grace-s=1
      {{- include "rollcall.taskContainer" . | nindent 6 }}
      {{- with include "rollcall.comingInAsADevice" . }}
      {{- . | nindent 6 }}
      {{- end }}
  containers:
    - name: call
      command: [rollcall]
      args:
        - invoke
        - --addr={{ include "rollcall.apiUrl" . }}
        - --device={{ $device }}
        - --connect-wait=60s
        - --timeout=90s
        - {{ .Values.tests.group | quote }}
        - echo
        - hello from helm test
      {{- include "rollcall.taskContainer" . | nindent 6 }}
      {{- with include "rollcall.comingIn" . }}
      {{- . | nindent 6 }}
      {{- end }}
  {{- with include "rollcall.comingInVolumes" (dict "root" .) }}
  volumes:
    {{- . | nindent 4 }}
  {{- end }}
{{- end }}
