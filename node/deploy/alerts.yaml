# The alerts of helm/rollcall/alerts for three voting nodes of the job `rollcall`, made by `helm/check/run --write`.
groups:
- name: rollcall
  rules:
  - alert: RollcallNoLeader
    annotations:
      description: Devices cannot connect and records cannot change. Nodes that still run continue calls
        to connected devices.
      runbook: docs/operating/alerts.md#rollcallnoleader
      summary: Rollcall has no leader
    expr: (max(rollcall_ready{job="rollcall"} - rollcall_degraded{job="rollcall"}) or vector(0)) < 1
    for: 1m
    labels:
      severity: critical
  - alert: RollcallFailureToleranceZero
    annotations:
      description: If one more voting node is lost, devices cannot connect and records cannot change.
      runbook: docs/operating/alerts.md#rollcallfailuretolerancezero
      summary: Rollcall cannot afford to lose another node
    expr: (sum(rollcall_ready{job="rollcall"} - rollcall_degraded{job="rollcall"}) or vector(0)) <= 2
      or max(rollcall_failure_tolerance{job="rollcall"}) < 1
    for: 5m
    labels:
      severity: warning
  - alert: RollcallLeaderFlapping
    annotations:
      description: There were {{ $value | humanize }} changes of leader within 15 minutes. Connecting
        devices wait for each election.
      runbook: docs/operating/alerts.md#rollcallleaderflapping
      summary: The leader changes too often
    expr: max(increase(rollcall_raft_leader_changes_total{job="rollcall"}[15m])) > 3
    for: 0m
    labels:
      severity: warning
  - alert: RollcallApplyLag
    annotations:
      description: It has {{ $value }} log entries that it has not applied yet, so it routes calls by
        old data.
      runbook: docs/operating/alerts.md#rollcallapplylag
      summary: '{{ $labels.instance }} does not keep up with the log'
    expr: rollcall_raft_last_log_index{job="rollcall"} - rollcall_raft_applied_index{job="rollcall"} >
      1000
    for: 2m
    labels:
      severity: warning
  - alert: RollcallLeaseAtRisk
    annotations:
      description: Its heartbeats reach the leader late. It had {{ $value | humanizeDuration }} left;
        when a lease expires, all sessions of the node end.
      runbook: docs/operating/alerts.md#rollcallleaseatrisk
      summary: The lease of {{ $labels.instance }} has nearly expired
    expr: "min_over_time(rollcall_lease_remaining_seconds{job=\"rollcall\"}[5m]) < 1\n  and min_over_time(rollcall_ready{job=\"\
      rollcall\"}[5m]) == 1\n  unless max_over_time(rollcall_degraded{job=\"rollcall\"}[5m]) == 1"
    for: 5m
    labels:
      severity: warning
  - alert: RollcallNodeDown
    annotations:
      description: The node is down, its pod does not start, or Prometheus cannot reach it.
      runbook: docs/operating/alerts.md#rollcallnodedown
      summary: '{{ or $labels.instance "A voting node" }} cannot be scraped'
    expr: up{job="rollcall"} == 0 or (count(up{job="rollcall"}) or vector(0)) < 3
    for: 3m
    labels:
      severity: warning
  - alert: RollcallNodeNotReady
    annotations:
      description: The node runs but accepts no calls. /readyz shows the reason.
      runbook: docs/operating/alerts.md#rollcallnodenotready
      summary: '{{ $labels.instance }} is not ready'
    expr: rollcall_ready{job="rollcall"} == 0
    for: 5m
    labels:
      severity: warning
  - alert: RollcallPeerLinkDown
    annotations:
      description: Both nodes run, but calls from {{ $labels.instance }} to devices of {{ $labels.peer
        }} fail.
      runbook: docs/operating/alerts.md#rollcallpeerlinkdown
      summary: '{{ $labels.instance }} has no link to {{ $labels.peer }}'
    expr: "rollcall_link_up{job=\"rollcall\"} == 0\n  and on (peer) label_replace(rollcall_ready{job=\"\
      rollcall\"} == 1, \"peer\", \"$1\", \"instance\", \"(.+)\")\n  unless on (instance, peer) label_replace(rollcall_ready{job=\"\
      rollcall\"}, \"peer\", \"$1\", \"instance\", \"(.+)\")"
    for: 2m
    labels:
      severity: warning
  - alert: RollcallFsyncSlow
    annotations:
      description: One fsync in a hundred takes {{ $value | humanizeDuration }} or longer. Devices that
        connect wait for it.
      runbook: docs/operating/alerts.md#rollcallfsyncslow
      summary: The disk of {{ $labels.instance }} is slow
    expr: histogram_quantile(0.99, sum by (instance, le) (rate(rollcall_storage_fsync_seconds_bucket{job="rollcall"}[5m])))
      > 0.1
    for: 10m
    labels:
      severity: warning
  - alert: RollcallDiskFillsIn4h
    annotations:
      description: A node stops when its disk is full. The forecast uses the rate of the last hour.
      runbook: docs/operating/alerts.md#rollcalldiskfillsin4h
      summary: The disk of {{ $labels.instance }} will be full within four hours
    expr: "predict_linear(rollcall_data_dir_free_bytes{job=\"rollcall\"}[1h], 4 * 3600) < 0\n  and rollcall_data_dir_free_bytes{job=\"\
      rollcall\"} / rollcall_data_dir_size_bytes{job=\"rollcall\"} < 0.5"
    for: 30m
    labels:
      severity: warning
  - alert: RollcallClusterFaultBurnRate
    annotations:
      description: '{{ $value | humanizePercentage }} of the calls fail for reasons that are neither the
        caller''s nor the device''s.'
      runbook: docs/operating/alerts.md#rollcallclusterfaultburnrate
      summary: Calls fail by Rollcall's own fault
    expr: "(\n  sum(rate(rollcall_calls_total{job=\"rollcall\",fault=\"cluster\"}[5m])) / sum(rate(rollcall_calls_total{job=\"\
      rollcall\"}[5m])) > 14.4 * (1 - 99.9 / 100) and sum(rate(rollcall_calls_total{job=\"rollcall\",fault=\"\
      cluster\"}[1h])) / sum(rate(rollcall_calls_total{job=\"rollcall\"}[1h])) > 14.4 * (1 - 99.9 / 100)\n\
      \    and sum(increase(rollcall_calls_total{job=\"rollcall\",fault=\"cluster\"}[1h])) >= 10\n) or\
      \ (\n  sum(rate(rollcall_calls_total{job=\"rollcall\",fault=\"cluster\"}[30m])) / sum(rate(rollcall_calls_total{job=\"\
      rollcall\"}[30m])) > 6 * (1 - 99.9 / 100) and sum(rate(rollcall_calls_total{job=\"rollcall\",fault=\"\
      cluster\"}[6h])) / sum(rate(rollcall_calls_total{job=\"rollcall\"}[6h])) > 6 * (1 - 99.9 / 100)\n\
      \    and sum(increase(rollcall_calls_total{job=\"rollcall\",fault=\"cluster\"}[6h])) >= 10\n)"
    labels:
      severity: critical
  - alert: RollcallTrafficJump
    annotations:
      description: There are {{ $value | humanize }} calls a second now, more than 3 times as many or
        as few as in the hour before.
      runbook: docs/operating/alerts.md#rollcalltrafficjump
      summary: Calls per second have changed a lot
    expr: "(\n  (\n    sum(rate(rollcall_calls_total{job=\"rollcall\"}[5m])) > 3 * sum(rate(rollcall_calls_total{job=\"\
      rollcall\"}[1h] offset 10m)) and sum(rate(rollcall_calls_total{job=\"rollcall\"}[5m])) > 5\n  )\
      \ or (\n    sum(rate(rollcall_calls_total{job=\"rollcall\"}[5m])) < sum(rate(rollcall_calls_total{job=\"\
      rollcall\"}[1h] offset 10m)) / 3 and sum(rate(rollcall_calls_total{job=\"rollcall\"}[1h] offset\
      \ 10m)) > 5\n  )\n) and sum(rollcall_calls_total{job=\"rollcall\"} offset 70m)"
    for: 10m
    labels:
      severity: info
  - alert: RollcallPendingLeak
    annotations:
      description: It has been in flight for {{ $value | humanizeDuration }}, longer than any call may
        take.
      runbook: docs/operating/alerts.md#rollcallpendingleak
      summary: A call at {{ $labels.instance }} does not end
    expr: rollcall_oldest_call_seconds{job="rollcall"} > rollcall_max_timeout_seconds{job="rollcall"}
      + 60
    for: 5m
    labels:
      severity: warning
  - alert: RollcallDevicesLost
    annotations:
      description: '{{ $value }} devices are connected, more than 20 % fewer than ten minutes ago.'
      runbook: docs/operating/alerts.md#rollcalldeviceslost
      summary: Many devices were lost at once
    expr: "max(rollcall_registry_sessions{job=\"rollcall\"}) < (1 - 20 / 100) * max(rollcall_registry_sessions{job=\"\
      rollcall\"} offset 10m)\n  and max(rollcall_registry_sessions{job=\"rollcall\"} offset 10m) >= 10"
    for: 1m
    labels:
      severity: warning
  - alert: RollcallDeviceFlap
    annotations:
      description: Two processes use the same device id, or more than 3 sessions were opened for each
        device within 15 minutes.
      runbook: docs/operating/alerts.md#rollcalldeviceflap
      summary: Devices reconnect too often
    expr: "sum(increase(rollcall_device_flaps_total{job=\"rollcall\"}[15m])) > 0\n  or sum(increase(rollcall_device_sessions_opened_total{job=\"\
      rollcall\"}[15m]))\n    > 3 * clamp_min(sum(rollcall_device_sessions{job=\"rollcall\"}), 1)"
    for: 15m
    labels:
      severity: warning
  - alert: RollcallSiteLost
    annotations:
      description: Half of a site's devices were lost within five seconds. Calls for the site are refused
        until it is back.
      runbook: docs/operating/alerts.md#rollcallsitelost
      summary: A site was lost
    expr: sum(increase(rollcall_sites_lost_total{job="rollcall"}[10m])) > 0
    for: 0m
    labels:
      severity: warning
  - alert: RollcallDevicesEjected
    annotations:
      description: '{{ $value }} devices fail their health calls and get no other calls, more than 10
        % of the connected devices.'
      runbook: docs/operating/alerts.md#rollcalldevicesejected
      summary: Many connected devices do not work
    expr: "sum(rollcall_devices_ejected{job=\"rollcall\"}) > 10 / 100 * sum(rollcall_device_sessions{job=\"\
      rollcall\"})\n  and sum(rollcall_devices_ejected{job=\"rollcall\"}) >= 5"
    for: 5m
    labels:
      severity: warning
  - alert: RollcallAttachRefused
    annotations:
      description: '{{ $value | humanize }} attaches a second are refused.'
      runbook: docs/operating/alerts.md#rollcallattachrefused
      summary: Devices are refused with {{ $labels.reason }}
    expr: sum by (reason) (rate(rollcall_device_attaches_refused_total{job="rollcall"}[5m])) > 1
    for: 10m
    labels:
      severity: warning
  - alert: RollcallProtocolErrors
    annotations:
      description: They violate the protocol, and need a fix to connect.
      runbook: docs/operating/alerts.md#rollcallprotocolerrors
      summary: Devices are disconnected with {{ $labels.reason }}
    expr: "sum by (reason) (increase(rollcall_device_sessions_closed_total{job=\"rollcall\",reason=~\"\
      CLOSE_CODE_(PROTOCOL_ERROR|VERSION|INVALID)\"}[15m])) > 0\n  or sum by (reason) (rollcall_device_sessions_closed_total{job=\"\
      rollcall\",reason=~\"CLOSE_CODE_(PROTOCOL_ERROR|VERSION|INVALID)\"} unless rollcall_device_sessions_closed_total{job=\"\
      rollcall\",reason=~\"CLOSE_CODE_(PROTOCOL_ERROR|VERSION|INVALID)\"} offset 15m) > 0\n  or sum by\
      \ (reason) (increase(rollcall_device_attaches_refused_total{job=\"rollcall\",reason=~\"CLOSE_CODE_(PROTOCOL_ERROR|VERSION|INVALID)\"\
      }[15m])) > 0\n  or sum by (reason) (rollcall_device_attaches_refused_total{job=\"rollcall\",reason=~\"\
      CLOSE_CODE_(PROTOCOL_ERROR|VERSION|INVALID)\"} unless rollcall_device_attaches_refused_total{job=\"\
      rollcall\",reason=~\"CLOSE_CODE_(PROTOCOL_ERROR|VERSION|INVALID)\"} offset 15m) > 0"
    for: 0m
    labels:
      severity: warning
  - alert: RollcallCertExpires
    annotations:
      description: The certificate for {{ $labels.listener }} expires in {{ $value | humanizeDuration
        }}. Nobody can connect there after that.
      runbook: docs/operating/alerts.md#rollcallcertexpires
      summary: A certificate of {{ $labels.instance }} expires soon
    expr: min by (instance, listener) (rollcall_certificate_expiry_timestamp_seconds{job="rollcall"})
      - time() < 14 * 86400
    for: 1h
    labels:
      severity: warning
  - alert: RollcallVersionSkew
    annotations:
      description: '{{ $value }} versions run side by side: an upgrade is not finished.'
      runbook: docs/operating/alerts.md#rollcallversionskew
      summary: Nodes run different versions
    expr: count(count by (version) (rollcall_build_info{job="rollcall"})) > 1
    for: 1h
    labels:
      severity: warning
  - alert: RollcallLogLinesDropped
    annotations:
      description: The reader of its stderr is too slow; {{ $value | humanize }} lines are missing.
      runbook: docs/operating/alerts.md#rollcallloglinesdropped
      summary: '{{ $labels.instance }} drops log lines'
    expr: increase(rollcall_log_lines_dropped_total{job="rollcall"}[15m]) > 0
    for: 0m
    labels:
      severity: info
