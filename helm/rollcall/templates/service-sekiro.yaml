{{- /* For devices and callers that use Sekiro's protocols. */}}
{{- if (.Values.sekiro).enabled -}}
{{- $service := .Values.sekiro.service -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "sekiro" "component" "sekiro" "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type }}
  selector:
    {{- include "rollcall.selector" . | nindent 4 }}
  ports:
    - {name: sekiro, port: {{ $service.port }}, targetPort: sekiro, protocol: TCP}
{{- end }}
