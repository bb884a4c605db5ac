{{- /* For devices that use MQTT. */}}
{{- if (.Values.mqtt).enabled -}}
{{- $service := .Values.mqtt.service -}}
{{- $standardPort := empty (include "rollcall.tlsSecret" .) | ternary 1883 8883 -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "mqtt" "component" "mqtt" "annotations" $service.annotations) | nindent 2 }}
spec:
  {{- include "rollcall.serviceType" (dict "type" $service.type "service" $service) | nindent 2 }}
  selector:
    {{- include "rollcall.selector" . | nindent 4 }}
  ports:
    - {name: mqtt, port: {{ $service.port | default $standardPort }}, targetPort: mqtt, protocol: TCP}
{{- end }}
