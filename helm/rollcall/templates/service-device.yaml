{{- $device := .Values.device -}}
{{- $service := $device.service -}}
{{- $type := get (dict "none" "ClusterIP" "perPod" "ClusterIP" "nodePort" "NodePort" "loadBalancer" "LoadBalancer") $device.external -}}
{{- $shared := eq $device.external "perPod" | ternary (dict "ipFamilyPolicy" $service.ipFamilyPolicy) $service -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "rollcall.metadata" (dict "root" . "suffix" "device" "component" "device" "annotations" $service.annotations) | nindent 2 }}
spec:
  {{- include "rollcall.serviceType" (dict "type" $type "service" $shared) | nindent 2 }}
  selector:
    {{- include "rollcall.selector" . | nindent 4 }}
  ports:
    - name: grpc
      port: {{ $service.port }}
      targetPort: device
      protocol: TCP
      {{- include "rollcall.appProtocol" (dict "root" . "service" $service) | nindent 6 }}
      {{- with $service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- if eq $device.external "perPod" }}
{{- range $pod := include "rollcall.pods" . | fromJsonArray }}
{{- $names := dict "pod" $pod "index" (regexFind "[0-9]+$" $pod) }}
{{- $_ := set $names "hostname" (include "rollcall.perPod" (merge (dict "text" $device.perPod.hostname) $names)) }}
{{- $annotations := dict }}
{{- range $key, $text := $device.perPod.annotations }}
{{- $_ := set $annotations $key (include "rollcall.perPod" (merge (dict "text" $text) $names)) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- $suffix := printf "device%s" (trimPrefix (include "rollcall.name" $) $pod) }}
  {{- include "rollcall.metadata" (dict "root" $ "suffix" $suffix "component" "device" "annotations" $annotations) | nindent 2 }}
spec:
  {{- include "rollcall.serviceType" (dict "type" "LoadBalancer" "service" $service) | nindent 2 }}
  selector:
    {{- include "rollcall.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: grpc
      port: {{ $service.port }}
      targetPort: device
      protocol: TCP
      {{- include "rollcall.appProtocol" (dict "root" $ "service" $service) | nindent 6 }}
{{- end }}
{{- end }}
{{- include "rollcall.waysIn" (dict "root" . "audience" "device" "ways" .Values.device) }}

{{- /* The names of all voter and learner pods, as JSON. */}}
{{- define "rollcall.pods" -}}
{{- $pods := list -}}
{{- range until (int .Values.replicas) }}{{ $pods = append $pods (printf "%s-%d" (include "rollcall.name" $) .) }}{{ end -}}
{{- range until (int .Values.learners.replicas) }}{{ $pods = append $pods (printf "%s-learner-%d" (include "rollcall.name" $) .) }}{{ end -}}
{{- $pods | toJson -}}
{{- end }}
