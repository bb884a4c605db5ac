{{- /* Applies the `policies` value. Applying is idempotent, and two Jobs apply the same file:

- A hook, so that an install or upgrade fails if the policies cannot be applied.
- An ordinary Job for each revision. A rollback recreates this Job and does not wait for it.

A rollback replays a stored manifest, which has no information about later revisions. Each upgrade
therefore records its groups in a history ConfigMap, from which the ordinary Job reads the policies
to remove. That ConfigMap is a hook, so rollbacks do not change it. */}}
{{- $name := include "rollcall.name" . }}
{{- $file := include "rollcall.policyFile" . }}
{{- $live := include "rollcall.liveConfigMap" . }}
{{- $liveRevision := include "rollcall.livePolicyRevision" . }}
{{- if $file }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* During an install the hook has no owner, so a failed one would outlive the release. It is
  safe to delete, because the other Job logs the same error. */}}
  {{- $deleteWhen := empty $live | ternary "hook-succeeded,hook-failed" "hook-succeeded" }}
  {{- include "rollcall.hookMetadata" (dict "root" . "suffix" "policies" "events" "post-install,post-upgrade" "deleteWhen" $deleteWhen) | nindent 2 }}
spec:
  # Retry until the nodes are serving and all of them support the rules in the file.
  # Exit code 2 means that the file is malformed, so a retry cannot help.
  backoffLimit: 8
  activeDeadlineSeconds: 900
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {containerName: apply, operator: In, values: [2]}
  template:
    metadata:
      {{- include "rollcall.taskMetadata" (dict "root" . "annotations" (dict "rollcall/policies" $file)) | nindent 6 }}
    spec:
      {{- include "rollcall.taskPod" . | nindent 6 }}
      containers:
        {{- include "rollcall.policyContainer" (dict "root" . "name" "apply" "file" "policies") | nindent 8 }}
      volumes:
        - name: policies
          downwardAPI:
            items:
              {{- include "rollcall.policyItem" . | nindent 14 }}
        {{- with include "rollcall.comingInVolumes" (dict "root" .) }}
        {{- . | nindent 8 }}
        {{- end }}
---
{{- $pod := include "rollcall.policyRevisionPod" . }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* The name includes a hash, because a Job's template is immutable and Argo CD renders every
  sync as revision 1. */}}
  {{- $suffix := printf "policies-%d-%s" (int .Release.Revision) (sha256sum $pod | trunc 6) }}
  {{- include "rollcall.metadata" (dict "root" . "suffix" $suffix "component" "policies") | nindent 2 }}
spec:
  # Retry for about two hours. There is no deadline, so the Job can wait for quota indefinitely.
  backoffLimit: 20
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- if and $live (or $file $liveRevision) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "rollcall.hookMetadata" (dict "root" . "suffix" "policy-history" "weight" 1 "deleteWhen" "") | nindent 2 }}
data:
  {{- include "rollcall.policyHistory" . | nindent 2 }}
{{- /* Delete the Jobs of other revisions first. If the upgrade then fails, Helm 3 cannot roll back
to a Job that exists but is missing from the failed revision. Helm also never deletes the Job of a
failed revision. */}}
{{- $own := set (include "rollcall.selector" . | fromYaml) "app.kubernetes.io/component" "policies" }}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
{{- $labels := pick (.metadata.labels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/component" }}
{{- if deepEqual $labels $own }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "rollcall.hookMetadata" (dict "root" $ "name" .metadata.name "weight" -2) | nindent 2 }}
spec:
  completions: 0
  template:
    {{- include "rollcall.unusedPod" (dict "root" $ "restartPolicy" "Never") | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
