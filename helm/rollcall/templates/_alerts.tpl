{{/* The enabled alerts from alerts/rollcall.yaml, with this release's labels and thresholds. */}}
{{- define "rollcall.alerts" -}}
{{- $rules := .Values.monitoring.rules -}}
{{- $alerts := list -}}
{{- range $one := .Files.Get "alerts/rollcall.yaml" | fromYamlArray -}}
{{- $own := deepCopy ($one.defaults | default dict) -}}
{{- range $key, $value := get $.Values.alerts $one.alert | default $one.defaults | required (printf "alerts.%s is missing" $one.alert) -}}
{{- $_ := set $own $key $value -}}
{{- end -}}
{{- $pointless := and (eq $one.alert "RollcallFailureToleranceZero") (eq (int $.Values.replicas) 1) -}}
{{- $pointless = or $pointless (and (hasPrefix "RollcallBackup" $one.alert) (not ($.Values.backup).enabled)) -}}
{{- if and $own.enabled (not $pointless) -}}
{{- $url := $rules.runbookUrl | replace "{alert}" (lower $one.alert) -}}
{{- $link := ternary "runbook_url" "runbook" (regexMatch "^https?://" $url) -}}
{{- $texts := dict "summary" $one.summary "description" $one.description $link $url -}}
{{- $alert := dict "alert" $one.alert "expr" $one.expr -}}
{{- range $name, $text := include "rollcall.alertTexts" (dict "root" $ "own" $own) | fromYaml -}}
{{- $_ := set $alert "expr" ($alert.expr | replace (printf "%%%s%%" $name) $text) -}}
{{- $_ := set $texts "description" ($texts.description | replace (printf "%%%s%%" $name) $text) -}}
{{- end -}}
{{- with $own.for }}{{ $_ := set $alert "for" . }}{{ end -}}
{{- /* Most expressions aggregate these labels away, which would merge the alerts of two
releases. */ -}}
{{- $release := dict "job" (include "rollcall.name" $) "namespace" $.Release.Namespace -}}
{{- $_ := set $alert "labels" (merge (dict "severity" $own.severity) $rules.alertLabels $release) -}}
{{- $_ := set $alert "annotations" $texts -}}
{{- $alerts = append $alerts $alert -}}
{{- end -}}
{{- end -}}
{{- toYaml $alerts -}}
{{- end }}

{{/* The replacement for each %name% placeholder in an alert. Arguments: root, own (the alert's
values). */}}
{{- define "rollcall.alertTexts" -}}
{{- $name := include "rollcall.name" .root -}}
{{- $replicas := int .root.Values.replicas -}}
{{- $own := printf "job=%q,namespace=%q" $name .root.Release.Namespace -}}
{{- $unreadable := "CLOSE_CODE_(PROTOCOL_ERROR|VERSION|INVALID)" -}}
{{- $texts := dict "own" $own -}}
{{- $_ := set $texts "voters" (printf "%s,instance=~%q" $own (printf "%s-[0-9]+" $name)) -}}
{{- $_ := set $texts "backup" (printf "namespace=%q,cronjob=\"%s-backup\"" .root.Release.Namespace $name) -}}
{{- $_ := set $texts "backupJobs" (printf "namespace=%q,job_name=~\"%s-backup-[0-9]+\"" .root.Release.Namespace $name) -}}
{{- $_ := set $texts "replicas" ($replicas | toString) -}}
{{- $_ := set $texts "quorum" (add (div $replicas 2) 1 | toString) -}}
{{- $_ := set $texts "unreadable" (printf "rollcall_device_sessions_closed_total{%s,reason=~%q}" $own $unreadable) -}}
{{- $_ := set $texts "notLetIn" (printf "rollcall_device_attaches_refused_total{%s,reason=~%q}" $own $unreadable) -}}
{{- $_ := set $texts "current" (printf "(rollcall_ready{%s} - rollcall_degraded{%s} == 1)" $own $own) -}}
{{- range list "[5m]" "[30m]" "[1h]" "[6h]" "[1h] offset 10m" -}}
{{- $all := printf "sum(rate(rollcall_calls_total{%s}%s))" $own . -}}
{{- $_ := set $texts (printf "calls%s" .) $all -}}
{{- $_ := set $texts (printf "faults%s" .) (printf "sum(rate(rollcall_calls_total{%s,fault=\"cluster\"}%s)) / %s" $own . $all) -}}
{{- $_ := set $texts (printf "failures%s" .) (printf "sum(increase(rollcall_calls_total{%s,fault=\"cluster\"}%s))" $own .) -}}
{{- end -}}
{{- range $key, $value := omit .own "enabled" "for" "severity" -}}
{{- $_ := set $texts $key ($value | toString) -}}
{{- end -}}
{{- toYaml $texts -}}
{{- end }}
