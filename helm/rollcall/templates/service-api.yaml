{{- $service := .Values.api.service -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "api" "component" "api" "annotations" $service.annotations) | nindent 2 }}
spec:
  {{- include "rollcall.serviceType" (dict "type" $service.type "service" $service) | nindent 2 }}
  selector:
    {{- include "rollcall.selector" . | nindent 4 }}
  ports:
    - name: grpc
      port: {{ $service.port }}
      targetPort: api
      protocol: TCP
      {{- include "rollcall.appProtocol" (dict "root" . "service" $service) | nindent 6 }}
---
{{- /* For client-side load balancing. It resolves only to ready nodes. */}}
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "api-headless" "component" "api") | nindent 2 }}
spec:
  type: ClusterIP
  clusterIP: None
  selector:
    {{- include "rollcall.selector" . | nindent 4 }}
  ports:
    - {name: grpc, port: 7400, targetPort: api, protocol: TCP}
{{- include "rollcall.waysIn" (dict "root" . "audience" "api" "ways" .Values.api) }}
