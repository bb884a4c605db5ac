{{- /* Gives each pod a DNS name. It includes nodes that are not ready, because they must resolve
each other to form a cluster. */ -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "peers" "component" "peers") | nindent 2 }}
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "rollcall.selector" . | nindent 4 }}
  ports:
    - {name: grpc-peer, port: 7402, targetPort: peer, protocol: TCP}
    - {name: grpc-api, port: 7400, targetPort: api, protocol: TCP}
