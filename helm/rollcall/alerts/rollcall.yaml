# The source of the chart's PrometheusRule and of node/deploy/alerts.yaml. _alerts.tpl replaces
# placeholders in `expr` and `description`, including:
#
#   %own%         label matchers for this release's series
#   %voters%      label matchers for the series of this release's voters
#   %current%     the nodes whose replica is current, because they are ready and have a leader
#   %replicas%    the expected number of voters
#   %quorum%      the number of voters in a quorum
#   %backup%      label matchers for the backup CronJob in kube-state-metrics
#   %backupJobs%  label matchers for that CronJob's Jobs
#   %seconds%     the alert's threshold of that name in values.yaml, and likewise for other names
#
# Each alert needs a runbook in docs/operating/alerts.md and a test in helm/check/*alerts_test.yaml.
# `defaults` repeats values.yaml for alerts that older charts lack, because `--reuse-values` omits
# new defaults.
- alert: RollcallNoLeader
  # Use `max`, because a partitioned node is degraded even while the others have a leader.
  # `vector(0)` covers the case where all nodes are down and there are no series.
  expr: (max(rollcall_ready{%own%} - rollcall_degraded{%own%}) or vector(0)) < 1
  summary: Rollcall has no leader
  description: Devices cannot connect and the registry is read-only. Running nodes still serve calls to connected devices.
- alert: RollcallFailureToleranceZero
  # Check both the expected replicas and the actual membership, because a pod that was scaled away
  # may still be a voter.
  expr: (sum(rollcall_ready{%voters%} - rollcall_degraded{%voters%}) or vector(0)) <= %quorum% or max(rollcall_failure_tolerance{%own%}) < 1
  summary: Rollcall cannot tolerate another node failure
  description: If one more voter fails, the cluster loses its quorum. Devices then cannot connect, and the registry becomes read-only.
- alert: RollcallLeaderFlapping
  expr: max(increase(rollcall_raft_leader_changes_total{%own%}[15m])) > %changes%
  summary: The Raft leader is changing frequently
  description: "The leader changed {{ $value | humanize }} times in 15 minutes. Each election delays devices that are connecting."
- alert: RollcallApplyLag
  expr: rollcall_raft_last_log_index{%own%} - rollcall_raft_applied_index{%own%} > %entries%
  summary: "{{ $labels.instance }} is falling behind the Raft log"
  description: The node has {{ $value }} unapplied Raft entries, so it routes calls using outdated state.
- alert: RollcallLeaseAtRisk
  expr: |-
    min_over_time(rollcall_lease_remaining_seconds{%own%}[5m]) < %seconds%
      and min_over_time(rollcall_ready{%own%}[5m]) == 1
      unless max_over_time(rollcall_degraded{%own%}[5m]) == 1
  summary: The lease of {{ $labels.instance }} nearly expired
  description: The node's heartbeats are reaching the leader late, and its lease came within {{ $value | humanizeDuration }} of expiring. If the lease expires, all of the node's device sessions end.
- alert: RollcallNodeDown
  # A pending pod is not a target yet, so it has no `up` series.
  expr: up{%own%} == 0 or (count(up{%voters%}) or vector(0)) < %replicas%
  summary: '{{ or $labels.instance "A voter" }} cannot be scraped'
  description: The node is down, its pod has not started, or Prometheus cannot reach it.
- alert: RollcallNodeNotReady
  expr: rollcall_ready{%own%} == 0
  summary: "{{ $labels.instance }} is not ready"
  description: The node is running but does not accept calls. Its /readyz endpoint reports the reason.
- alert: RollcallPeerLinkDown
  expr: |-
    rollcall_link_up{%own%} == 0
      and on (peer) label_replace(rollcall_ready{%own%} == 1, "peer", "$1", "instance", "(.+)")
      unless on (instance, peer) label_replace(rollcall_ready{%own%}, "peer", "$1", "instance", "(.+)")
  summary: "{{ $labels.instance }} has no link to {{ $labels.peer }}"
  description: Both nodes are running, but {{ $labels.instance }} cannot forward calls to devices that are connected to {{ $labels.peer }}.
- alert: RollcallFsyncSlow
  expr: |-
    histogram_quantile(0.99, sum by (instance, le) (rate(rollcall_storage_fsync_seconds_bucket{%own%}[5m]))) > %seconds%
  summary: The disk of {{ $labels.instance }} is slow
  description: The 99th percentile of fsync latency is {{ $value | humanizeDuration }}, which delays devices that are connecting.
- alert: RollcallClockSkew
  defaults: {enabled: true, for: 5m, severity: warning, seconds: 2}
  expr: abs(rollcall_clock_offset_seconds{%own%}) > %seconds%
  summary: The clock of {{ $labels.instance }} is wrong
  description: The node's clock differs from the median of the voters' clocks by {{ $value | humanizeDuration }}. It may reject valid certificates and tokens, or accept expired ones.
- alert: RollcallDiskFillsIn4h
  expr: |-
    predict_linear(rollcall_data_dir_free_bytes{%own%}[1h], 4 * 3600) < 0
      and rollcall_data_dir_free_bytes{%own%} / rollcall_data_dir_size_bytes{%own%} < 0.5
  summary: The disk of {{ $labels.instance }} will be full within four hours
  description: The prediction is based on the last hour's growth. A node stops when its disk is full.
- alert: RollcallClusterFaultBurnRate
  expr: |-
    (
      %faults[5m]% > 14.4 * (1 - %objectivePercent% / 100) and %faults[1h]% > 14.4 * (1 - %objectivePercent% / 100)
        and %failures[1h]% >= %leastFailures%
    ) or (
      %faults[30m]% > 6 * (1 - %objectivePercent% / 100) and %faults[6h]% > 6 * (1 - %objectivePercent% / 100)
        and %failures[6h]% >= %leastFailures%
    )
  summary: Cluster faults are using up the error budget for calls
  description: "{{ $value | humanizePercentage }} of calls are failing because of the cluster, rather than the caller or the device."
- alert: RollcallCallP99
  expr: |-
    histogram_quantile(0.99, sum by (le) (rate(rollcall_call_seconds_bucket{%own%}[5m]))) > %seconds%
  summary: Call latency is high
  description: The 99th percentile of call latency, including time on the device, is {{ $value | humanizeDuration }}.
- alert: RollcallTrafficJump
  expr: |-
    (
      (
        %calls[5m]% > %factor% * %calls[1h] offset 10m% and %calls[5m]% > %leastPerSecond%
      ) or (
        %calls[5m]% < %calls[1h] offset 10m% / %factor% and %calls[1h] offset 10m% > %leastPerSecond%
      )
    ) and sum(rollcall_calls_total{%own%} offset 70m)
  summary: The call rate has changed sharply
  description: The rate is {{ $value | humanize }} calls per second, which differs from the previous hour's by more than a factor of %factor%.
- alert: RollcallPendingLeak
  expr: rollcall_oldest_call_seconds{%own%} > rollcall_max_timeout_seconds{%own%} + 60
  summary: A call on {{ $labels.instance }} is stuck
  description: The call has been in flight for {{ $value | humanizeDuration }}, which exceeds max_timeout.
- alert: RollcallDevicesLost
  expr: |-
    max(rollcall_registry_sessions{%own%}) < (1 - %percent% / 100) * max(rollcall_registry_sessions{%own%} offset 10m)
      and max(rollcall_registry_sessions{%own%} offset 10m) >= %leastDevices%
  summary: Many devices have disconnected
  description: "The number of connected devices fell by more than %percent%% in ten minutes, to {{ $value }}."
- alert: RollcallDeviceFlap
  expr: |-
    sum(increase(rollcall_device_flaps_total{%own%}[15m])) > 0
      or sum(increase(rollcall_device_sessions_opened_total{%own%}[15m]))
        > %perDevice% * clamp_min(sum(rollcall_device_sessions{%own%}), 1)
  summary: Devices are reconnecting frequently
  description: Two processes are using the same device ID, or devices opened more than %perDevice% sessions each on average in 15 minutes.
- alert: RollcallSiteLost
  expr: sum(increase(rollcall_sites_lost_total{%own%}[10m])) > 0
  summary: A site has gone offline
  description: Half of a site's devices disconnected within five seconds. Calls to the site fail with SITE_LOST until its devices return, for at most 30 seconds.
- alert: RollcallDevicesEjected
  expr: |-
    sum(rollcall_devices_ejected{%own%}) > %percent% / 100 * sum(rollcall_device_sessions{%own%})
      and sum(rollcall_devices_ejected{%own%}) >= %leastDevices%
  summary: Many connected devices are failing health checks
  description: "{{ $value }} devices, more than %percent%% of those connected, are ejected and receive no calls until they pass a health check."
- alert: RollcallDevicesMissing
  defaults: {enabled: true, for: 30m, severity: warning, leastDevices: 1}
  expr: max by (device_namespace, group) (rollcall_devices_missing{%own%}) >= %leastDevices%
  summary: Devices of the group {{ $labels.group }} are missing
  description: "{{ $value }} registered or enrolled devices in the namespace {{ $labels.device_namespace }} have gone offline and are not dismissed."
- alert: RollcallGroupOffline
  defaults: {enabled: true, for: 5m, severity: warning, leastDevices: 1}
  # Every node reports the whole cluster. One current node suffices, so that the outdated counts of
  # a node that has just started do not resolve the alert.
  expr: |-
    max by (device_namespace, group) (
      sum by (instance, device_namespace, group) (rollcall_fleet_offline_devices{%own%}) >= %leastDevices%
        and sum by (instance, device_namespace, group) (rollcall_fleet_connected_devices{%own%}) == 0
        and on (instance) %current%
    )
  summary: The group {{ $labels.group }} has lost all its devices
  description: "In the namespace {{ $labels.device_namespace }}, the group has no connected device and {{ $value }} offline, so calls to it fail."
- alert: RollcallWebhookFailing
  defaults: {enabled: true, for: 5m, severity: warning}
  # Failed attempts alone do not count, because a retry usually succeeds.
  expr: |-
    sum(increase(rollcall_webhook_events_lost_total{%own%}[15m])) > 0
      or sum(increase(rollcall_webhook_batches_total{%own%,result!="delivered"}[15m])) > 0
        unless sum(increase(rollcall_webhook_batches_total{%own%,result="delivered"}[15m])) > 0
  summary: A webhook is failing
  description: In the last 15 minutes, events were dropped because a webhook was slow or failed, or every attempt to post events failed.
- alert: RollcallAttachRefused
  expr: sum by (reason) (rate(rollcall_device_attaches_refused_total{%own%}[5m])) > %perSecond%
  summary: Devices are being refused with {{ $labels.reason }}
  description: "Nodes are refusing {{ $value | humanize }} device connections per second."
- alert: RollcallProtocolErrors
  expr: |-
    sum by (reason) (increase(%unreadable%[15m])) > 0
      or sum by (reason) (%unreadable% unless %unreadable% offset 15m) > 0
      or sum by (reason) (increase(%notLetIn%[15m])) > 0
      or sum by (reason) (%notLetIn% unless %notLetIn% offset 15m) > 0
  summary: Devices are being disconnected with {{ $labels.reason }}
  description: The devices violate the protocol or use an unsupported version of it. Fix or upgrade their software.
- alert: RollcallCertExpires
  expr: min by (instance, listener) (rollcall_certificate_expiry_timestamp_seconds{%own%}) - time() < %days% * 86400
  summary: A certificate of {{ $labels.instance }} expires soon
  description: The certificate of the {{ $labels.listener }} listener expires in {{ $value | humanizeDuration }}. After that, new connections to the listener will fail.
- alert: RollcallCertReloadFailed
  defaults: {enabled: true, for: 5m, severity: warning}
  expr: max by (instance, listener) (rollcall_certificate_reload_failing{%own%}) > 0
  summary: "{{ $labels.instance }} cannot reload a certificate"
  description: The {{ $labels.listener }} listener still uses its previous certificate. The node may be unable to restart with the new files.
- alert: RollcallAccessReloadFailed
  defaults: {enabled: true, for: 5m, severity: warning}
  expr: max by (instance) (rollcall_access_reload_failing{%own%}) > 0
  summary: "{{ $labels.instance }} cannot reload its access rules"
  description: The node still enforces its previous rules, and may be unable to restart with the new files.
- alert: RollcallIssuerUnavailable
  defaults: {enabled: true, for: 5m, severity: warning}
  expr: max by (instance, keys) (rollcall_access_issuers_failing{%own%}) > 0
  summary: "{{ $labels.instance }} cannot fetch the keys of a JWT issuer"
  description: "Keys that the node still has: {{ $labels.keys }}. Tokens that need another key fail with ISSUER_UNAVAILABLE."
- alert: RollcallVersionSkew
  expr: count(count by (version) (rollcall_build_info{%own%})) > 1
  summary: Nodes are running different versions
  description: "The cluster is running {{ $value }} versions, which suggests an unfinished upgrade."
- alert: RollcallLogLinesDropped
  expr: increase(rollcall_log_lines_dropped_total{%own%}[15m]) > 0
  summary: "{{ $labels.instance }} is dropping log lines"
  description: The node dropped {{ $value | humanize }} log lines in 15 minutes, because its standard error is not being read fast enough.
- alert: RollcallBackupFailed
  defaults: {enabled: true, for: 5m, severity: warning}
  # The CronJob keeps its last failed Job, so only a failure after the last success counts.
  expr: |-
    max(kube_job_status_start_time{%backupJobs%} and on (job_name) kube_job_failed{%backupJobs%,condition="true"} == 1)
      > (max(kube_cronjob_status_last_successful_time{%backup%}) or vector(0))
  summary: The latest backup failed
  description: The backup Job exhausted its retries or exceeded its deadline. Its log shows the cause.
- alert: RollcallBackupOverdue
  defaults: {enabled: true, for: 1h, severity: warning, hours: 25}
  # The `unless` clause supports longer schedules, such as weekly. It suppresses the alert if the
  # last scheduled run succeeded and the next is not due yet.
  expr: |-
    time() - (max(kube_cronjob_status_last_successful_time{%backup%}) or max(kube_cronjob_created{%backup%}) or vector(0))
      > %hours% * 3600
    unless (
      max(kube_cronjob_next_schedule_time{%backup%}) > time()
        unless max(kube_cronjob_status_last_schedule_time{%backup%})
          > (max(kube_cronjob_status_last_successful_time{%backup%}) or vector(0))
    )
  summary: A backup is overdue
  description: No backup has succeeded for more than %hours% hours, or kube-state-metrics does not report the CronJob.
