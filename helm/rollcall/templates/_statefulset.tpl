{{/* The StatefulSet of one component. Arguments: root, component (`node` for voters, or
`learner`). */}}
{{- define "rollcall.statefulset" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- $suffix := "" -}}
{{- $own := dict "replicas" $values.replicas "autoscaled" false "updateStrategy" $values.updateStrategy "persistence" dict -}}
{{- if eq .component "learner" -}}
{{- $suffix = "learner" -}}
{{- $own = $values.learners -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "rollcall.metadata" (dict "root" $root "suffix" $suffix "component" .component) | nindent 2 }}
spec:
  serviceName: {{ include "rollcall.name" $root }}-peers
  {{- if not $own.autoscaled }}
  replicas: {{ $own.replicas }}
  {{- end }}
  # A node cannot become ready without a quorum, so all pods must start concurrently.
  podManagementPolicy: Parallel
  {{- /* Without the MaxUnavailableStatefulSet feature gate, a Parallel StatefulSet replaces a pod
  even while another is down. `kubectl delete pod` makes no check either, and a PodDisruptionBudget
  applies only to evictions. The pods' preStop hook therefore protects the quorum. */}}
  updateStrategy:
    type: {{ $own.updateStrategy }}
    {{- range include "rollcall.stalledSets" $root | fromJsonArray }}
    {{- if and (eq .component $.component) (not .replace) (eq $own.updateStrategy "RollingUpdate") }}
    # NOTES.txt tells the user to delete the pods. Without this field, Kubernetes could recreate
    # them at the previous revision.
    rollingUpdate: {partition: 0}
    {{- end }}
    {{- end }}
  minReadySeconds: {{ $values.minReadySeconds }}
  revisionHistoryLimit: 5
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ $values.persistence.whenDeleted }}
    whenScaled: {{ $values.persistence.whenScaled }}
  selector:
    matchLabels:
      {{- include "rollcall.selector" $root | nindent 6 }}
      app.kubernetes.io/component: {{ .component }}
  template:
    metadata:
      labels:
        {{- include "rollcall.selector" $root | nindent 8 }}
        app.kubernetes.io/component: {{ .component }}
        {{- with merge (dict) ($own.podLabels | default dict) $values.podLabels $values.commonLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # The settings are part of the template, so pods of an earlier revision keep theirs.
        {{- include "rollcall.configAnnotation" $root | nindent 8 }}
        {{- with merge (dict) ($own.podAnnotations | default dict) $values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "rollcall.pod" (dict "root" $root "component" .component "own" $own) | nindent 6 }}
  {{- if ne (toString $values.persistence.enabled) "false" }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        # Claim templates are immutable, so use only labels that never change.
        labels:
          {{- include "rollcall.selector" $root | nindent 10 }}
          app.kubernetes.io/component: {{ .component }}
        {{- with $values.persistence.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- $class := $own.persistence.storageClassName | default $values.persistence.storageClassName }}
        {{- $set := list (include "rollcall.name" $root) $suffix | compact | join "-" }}
        {{- with include "rollcall.storageClass" (dict "root" $root "class" $class "set" $set) }}
        {{- . | nindent 8 }}
        {{- end }}
        resources:
          requests:
            storage: {{ $own.persistence.size | default $values.persistence.size }}
  {{- end }}
{{- end }}
