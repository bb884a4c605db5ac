{{- /* Lets an upgrade repair a release in which no pod is ready, such as a first install with a
wrong image or cluster domain.

A rolling update replaces one pod and waits for it to become ready, but a node cannot become ready
without a quorum. This hook deletes the StatefulSet and its pods, and the upgrade then recreates it.
The volumes are kept, and the pods' preStop hooks still run. */}}
{{- range include "rollcall.stalledSets" . | fromJsonArray }}
{{- if .replace }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "rollcall.hookMetadata" (dict "root" $ "name" .name "weight" 1) | nindent 2 }}
spec:
  replicas: 0
  serviceName: {{ include "rollcall.name" $ }}-peers
  # Selects no pod: a StatefulSet only adopts pods that are named after it.
  selector:
    matchLabels:
      {{- include "rollcall.testSelector" $ | nindent 6 }}
  template:
    {{- include "rollcall.unusedPod" (dict "root" $ "restartPolicy" "Always") | nindent 4 }}
{{- end }}
{{- end }}

{{- /* The release's StatefulSets that have pods but no ready pod, as JSON: [{name, component,
replace}]. The list is empty unless it includes the voters' StatefulSet. `replace` is false if
deleting the StatefulSet would delete its data, or if the user restarts the pods (`OnDelete`). */}}
{{- define "rollcall.stalledSets" -}}
{{- $name := include "rollcall.name" . -}}
{{- $sets := list -}}
{{- if .Release.IsUpgrade -}}
{{- $voters := dict "name" $name "component" "node" "strategy" .Values.updateStrategy -}}
{{- $learners := dict "name" (print $name "-learner") "component" "learner" "strategy" .Values.learners.updateStrategy -}}
{{- range list $voters $learners -}}
{{- $live := lookup "apps/v1" "StatefulSet" $.Release.Namespace .name | default dict -}}
{{- $isStalled := and (dig "status" "replicas" 0 $live) (not (dig "status" "readyReplicas" 0 $live)) -}}
{{- if and $isStalled (or (eq .component "node") $sets) -}}
{{- $whenDeleted := dig "spec" "persistentVolumeClaimRetentionPolicy" "whenDeleted" "" $live -}}
{{- $keepsData := and (not (empty $live.spec.volumeClaimTemplates)) (ne $whenDeleted "Delete") -}}
{{- $sets = append $sets (dict "name" .name "component" .component "replace" (and $keepsData (ne .strategy "OnDelete"))) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toJson $sets -}}
{{- end }}
