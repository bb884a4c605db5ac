# The alerts, from which the chart makes a PrometheusRule. These placeholders are replaced in `expr`:
#   %own%       the labels of this release's series
#   %voters%    the same, only of the voting nodes
#   %replicas%  how many voting nodes there should be
#   %quorum%    how many of them are a quorum
#   %backup%    the labels of the backup CronJob in kube-state-metrics; %backupJobs%: those of its Jobs
#   %seconds%   and so on: the alert's own values
# Each has its section in docs/operating/alerts.md, and its test in helm/check/*alerts_test.yaml.
# `defaults` repeats values.yaml for alerts that older charts lack, because `--reuse-values` brings no new defaults.
- alert: RollcallNoLeader
  # A single node that is cut off is degraded while others have a leader; if all nodes are gone, there are no series.
  expr: (max(rollcall_ready{%own%} - rollcall_degraded{%own%}) or vector(0)) < 1
  summary: Rollcall has no leader
  description: Devices cannot connect and records cannot change. Nodes that still run continue calls to connected devices.
- alert: RollcallFailureToleranceZero
  # Checked against the expected number of nodes and against the voters: a node that was scaled away may still be a voter.
  expr: (sum(rollcall_ready{%voters%} - rollcall_degraded{%voters%}) or vector(0)) <= %quorum% or max(rollcall_failure_tolerance{%own%}) < 1
  summary: Rollcall cannot afford to lose another node
  description: If one more voting node is lost, devices cannot connect and records cannot change.
- alert: RollcallLeaderFlapping
  expr: max(increase(rollcall_raft_leader_changes_total{%own%}[15m])) > %changes%
  summary: The leader changes too often
  description: "There were {{ $value | humanize }} changes of leader within 15 minutes. Connecting devices wait for each election."
- alert: RollcallApplyLag
  expr: rollcall_raft_last_log_index{%own%} - rollcall_raft_applied_index{%own%} > %entries%
  summary: "{{ $labels.instance }} does not keep up with the log"
  description: It has {{ $value }} log entries that it has not applied yet, so it routes calls by old data.
- alert: RollcallLeaseAtRisk
  expr: |-
    min_over_time(rollcall_lease_remaining_seconds{%own%}[5m]) < %seconds%
      and min_over_time(rollcall_ready{%own%}[5m]) == 1
      unless max_over_time(rollcall_degraded{%own%}[5m]) == 1
  summary: The lease of {{ $labels.instance }} has nearly expired
  description: Its heartbeats reach the leader late. It had {{ $value | humanizeDuration }} left; when a lease expires, all sessions of the node end.
- alert: RollcallNodeDown
  # A pending pod is not a target yet, so it has no `up` series.
  expr: up{%own%} == 0 or (count(up{%voters%}) or vector(0)) < %replicas%
  summary: '{{ or $labels.instance "A voting node" }} cannot be scraped'
  description: The node is down, its pod does not start, or Prometheus cannot reach it.
- alert: RollcallNodeNotReady
  expr: rollcall_ready{%own%} == 0
  summary: "{{ $labels.instance }} is not ready"
  description: The node runs but accepts no calls. /readyz shows the reason.
- alert: RollcallPeerLinkDown
  expr: |-
    rollcall_link_up{%own%} == 0
      and on (peer) label_replace(rollcall_ready{%own%} == 1, "peer", "$1", "instance", "(.+)")
      unless on (instance, peer) label_replace(rollcall_ready{%own%}, "peer", "$1", "instance", "(.+)")
  summary: "{{ $labels.instance }} has no link to {{ $labels.peer }}"
  description: Both nodes run, but calls from {{ $labels.instance }} to devices of {{ $labels.peer }} fail.
- alert: RollcallFsyncSlow
  expr: |-
    histogram_quantile(0.99, sum by (instance, le) (rate(rollcall_storage_fsync_seconds_bucket{%own%}[5m]))) > %seconds%
  summary: The disk of {{ $labels.instance }} is slow
  description: One fsync in a hundred takes {{ $value | humanizeDuration }} or longer. Devices that connect wait for it.
- alert: RollcallDiskFillsIn4h
  expr: |-
    predict_linear(rollcall_data_dir_free_bytes{%own%}[1h], 4 * 3600) < 0
      and rollcall_data_dir_free_bytes{%own%} / rollcall_data_dir_size_bytes{%own%} < 0.5
  summary: The disk of {{ $labels.instance }} will be full within four hours
  description: A node stops when its disk is full. The forecast uses the rate of the last hour.
- alert: RollcallClusterFaultBurnRate
  expr: |-
    (
      %faults[5m]% > 14.4 * (1 - %objectivePercent% / 100) and %faults[1h]% > 14.4 * (1 - %objectivePercent% / 100)
        and %failures[1h]% >= %leastFailures%
    ) or (
      %faults[30m]% > 6 * (1 - %objectivePercent% / 100) and %faults[6h]% > 6 * (1 - %objectivePercent% / 100)
        and %failures[6h]% >= %leastFailures%
    )
  summary: Calls fail by Rollcall's own fault
  description: "{{ $value | humanizePercentage }} of the calls fail for reasons that are neither the caller's nor the device's."
- alert: RollcallCallP99
  expr: |-
    histogram_quantile(0.99, sum by (le) (rate(rollcall_call_seconds_bucket{%own%}[5m]))) > %seconds%
  summary: Calls take long
  description: One call in a hundred takes {{ $value | humanizeDuration }} or longer, the device's own time included.
- alert: RollcallTrafficJump
  expr: |-
    (
      (
        %calls[5m]% > %factor% * %calls[1h] offset 10m% and %calls[5m]% > %leastPerSecond%
      ) or (
        %calls[5m]% < %calls[1h] offset 10m% / %factor% and %calls[1h] offset 10m% > %leastPerSecond%
      )
    ) and sum(rollcall_calls_total{%own%} offset 70m)
  summary: Calls per second have changed a lot
  description: There are {{ $value | humanize }} calls a second now, more than %factor% times as many or as few as in the hour before.
- alert: RollcallPendingLeak
  expr: rollcall_oldest_call_seconds{%own%} > rollcall_max_timeout_seconds{%own%} + 60
  summary: A call at {{ $labels.instance }} does not end
  description: It has been in flight for {{ $value | humanizeDuration }}, longer than any call may take.
- alert: RollcallDevicesLost
  expr: |-
    max(rollcall_registry_sessions{%own%}) < (1 - %percent% / 100) * max(rollcall_registry_sessions{%own%} offset 10m)
      and max(rollcall_registry_sessions{%own%} offset 10m) >= %leastDevices%
  summary: Many devices were lost at once
  description: "{{ $value }} devices are connected, more than %percent% % fewer than ten minutes ago."
- alert: RollcallDeviceFlap
  expr: |-
    sum(increase(rollcall_device_flaps_total{%own%}[15m])) > 0
      or sum(increase(rollcall_device_sessions_opened_total{%own%}[15m]))
        > %perDevice% * clamp_min(sum(rollcall_device_sessions{%own%}), 1)
  summary: Devices reconnect too often
  description: Two processes use the same device id, or more than %perDevice% sessions were opened for each device within 15 minutes.
- alert: RollcallSiteLost
  expr: sum(increase(rollcall_sites_lost_total{%own%}[10m])) > 0
  summary: A site was lost
  description: Half of a site's devices were lost within five seconds. Calls for the site are refused until it is back.
- alert: RollcallDevicesEjected
  expr: |-
    sum(rollcall_devices_ejected{%own%}) > %percent% / 100 * sum(rollcall_device_sessions{%own%})
      and sum(rollcall_devices_ejected{%own%}) >= %leastDevices%
  summary: Many connected devices do not work
  description: "{{ $value }} devices fail their health calls and get no other calls, more than %percent% % of the connected devices."
- alert: RollcallAttachRefused
  expr: sum by (reason) (rate(rollcall_device_attaches_refused_total{%own%}[5m])) > %perSecond%
  summary: Devices are refused with {{ $labels.reason }}
  description: "{{ $value | humanize }} attaches a second are refused."
- alert: RollcallProtocolErrors
  expr: |-
    sum by (reason) (increase(%unreadable%[15m])) > 0
      or sum by (reason) (%unreadable% unless %unreadable% offset 15m) > 0
      or sum by (reason) (increase(%notLetIn%[15m])) > 0
      or sum by (reason) (%notLetIn% unless %notLetIn% offset 15m) > 0
  summary: Devices are disconnected with {{ $labels.reason }}
  description: They violate the protocol, and need a fix to connect.
- alert: RollcallCertExpires
  expr: min by (instance, listener) (rollcall_certificate_expiry_timestamp_seconds{%own%}) - time() < %days% * 86400
  summary: A certificate of {{ $labels.instance }} expires soon
  description: The certificate for {{ $labels.listener }} expires in {{ $value | humanizeDuration }}. Nobody can connect there after that.
- alert: RollcallVersionSkew
  expr: count(count by (version) (rollcall_build_info{%own%})) > 1
  summary: Nodes run different versions
  description: "{{ $value }} versions run side by side: an upgrade is not finished."
- alert: RollcallLogLinesDropped
  expr: increase(rollcall_log_lines_dropped_total{%own%}[15m]) > 0
  summary: "{{ $labels.instance }} drops log lines"
  description: The reader of its stderr is too slow; {{ $value | humanize }} lines are missing.
- alert: RollcallBackupFailed
  defaults: {enabled: true, for: 5m, severity: warning}
  # The CronJob keeps its last failed Job, so only a failure after the last success counts.
  expr: |-
    max(kube_job_status_start_time{%backupJobs%} and on (job_name) kube_job_failed{%backupJobs%,condition="true"} == 1)
      > (max(kube_cronjob_status_last_successful_time{%backup%}) or vector(0))
  summary: The latest backup failed
  description: The backup Job has used up its retries or its deadline. Its log shows the cause.
- alert: RollcallBackupOverdue
  defaults: {enabled: true, for: 1h, severity: warning, hours: 25}
  # `unless` is for longer schedules, such as weekly: the last scheduled run succeeded, and the next is not due yet.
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
