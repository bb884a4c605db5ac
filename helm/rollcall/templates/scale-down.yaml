{{- /* Fails an upgrade that would remove pods that are still voters. Rollbacks skip this check,
because Helm leaves a release in `pending-rollback` when a hook's pod cannot run. */}}
{{- if include "rollcall.asks" . }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "rollcall.hookMetadata" (dict "root" . "suffix" "scale-down") | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 120
  template:
    metadata:
      {{- include "rollcall.taskMetadata" (dict "root" . "task" "scale-down") | nindent 6 }}
    spec:
      {{- include "rollcall.taskPod" . | nindent 6 }}
      containers:
        - name: check
          command: [rollcall]
          args: {{ list "cluster" "shrink" "--dry-run" "--to" (toString .Values.replicas) "--pods" (include "rollcall.name" .) "--addr" (include "rollcall.apiUrl" .) | toJson }}
          {{- include "rollcall.taskContainer" . | nindent 10 }}
          {{- with include "rollcall.comingIn" . }}
          {{- . | nindent 10 }}
          {{- end }}
      {{- with include "rollcall.comingInVolumes" (dict "root" . "optional" true) }}
      volumes:
        {{- . | nindent 8 }}
      {{- end }}
{{- end }}
