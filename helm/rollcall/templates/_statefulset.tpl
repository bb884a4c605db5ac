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
{{- $replicas := toString $own.replicas -}}
{{- if $own.autoscaled }}{{ $replicas = include "rollcall.autoscaledReplicas" $root }}{{ end -}}
{{- $annotations := dict -}}
{{- if and $suffix $replicas }}{{ $annotations = dict "rollcall/sets-replicas" "true" }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "rollcall.metadata" (dict "root" $root "suffix" $suffix "component" .component "annotations" $annotations) | nindent 2 }}
spec:
  serviceName: {{ include "rollcall.name" $root }}-peers
  {{- with $replicas }}
  replicas: {{ . }}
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

{{/* The `replicas` field of autoscaled learners, or empty to omit it.

Omitting the field is best, because neither an upgrade nor a rollback then competes with the
autoscaler. But removing it from the manifest resets it to 1, so the current number is repeated
while that could happen. With server-side apply, this lasts until the autoscaler has taken over the
field. A client-side patch removes the field whoever owns it, so the annotation
`rollcall/sets-replicas` records that the previous manifest had it. */}}
{{- define "rollcall.autoscaledReplicas" -}}
{{- $name := print (include "rollcall.name" .) "-learner" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default dict -}}
{{- $isOwned := false -}}
{{- $isServerSide := false -}}
{{- range dig "metadata" "managedFields" list $live -}}
{{- $fields := dig "fieldsV1" "f:spec" dict . -}}
{{- $isOwned = or $isOwned (and (hasKey $fields "f:replicas") (hasKey $fields "f:serviceName")) -}}
{{- $isServerSide = or $isServerSide (and (eq .operation "Apply") (hasKey $fields "f:serviceName")) -}}
{{- end -}}
{{- $wasSet := dig "metadata" "annotations" "rollcall/sets-replicas" "" $live -}}
{{- $count := dig "spec" "replicas" 1 $live | int -}}
{{- if and (ne $count 1) (or $isOwned (and $wasSet (not $isServerSide))) -}}
{{ $count }}
{{- end -}}
{{- end }}
