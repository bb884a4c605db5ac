{{- /* Includes nodes that are not ready, so that Prometheus still scrapes them. */ -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "metrics" "component" "metrics") | nindent 2 }}
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "rollcall.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 7403, targetPort: http, protocol: TCP}
