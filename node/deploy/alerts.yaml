# Prometheus alerts for a cluster of three voters, scraped as the job `rollcall`.
# Generated from helm/rollcall/alerts by `helm/check/run --write`.
groups:
- name: rollcall
  rules:
  - alert: RollcallNoLeader
    annotations:
      description: Devices cannot connect and the registry is read-only. Running nodes still serve calls
        to connected devices.
      runbook: docs/operating/alerts.md#rollcallnoleader
      summary: Rollcall has no leader
    expr: (max(rollcall_ready{job="rollcall"} - rollcall_degraded{job="rollcall"}) or vector(0)) < 1
    for: 1m
    labels:
      severity: critical
  - alert: RollcallFailureToleranceZero
    annotations:
      description: If one more voter fails, the cluster loses its quorum. Devices then cannot connect,
        and the registry becomes read-only.
      runbook: docs/operating/alerts.md#rollcallfailuretolerancezero
      summary: Rollcall cannot tolerate another node failure
    expr: (sum(rollcall_ready{job="rollcall"} - rollcall_degraded{job="rollcall"}) or vector(0)) <= 2
      or max(rollcall_failure_tolerance{job="rollcall"}) < 1
    for: 5m
    labels:
      severity: warning
  - alert: RollcallLeaderFlapping
    annotations:
      description: The leader changed {{ $value | humanize }} times in 15 minutes. Each election delays
        devices that are connecting.
      runbook: docs/operating/alerts.md#rollcallleaderflapping
      summary: The Raft leader is changing frequently
    expr: max(increase(rollcall_raft_leader_changes_total{job="rollcall"}[15m])) > 3
    for: 0m
    labels:
      severity: warning
  - alert: RollcallApplyLag
    annotations:
      description: The node has {{ $value }} unapplied Raft entries, so it routes calls using outdated
        state.
      runbook: docs/operating/alerts.md#rollcallapplylag
      summary: '{{ $labels.instance }} is falling behind the Raft log'
    expr: rollcall_raft_last_log_index{job="rollcall"} - rollcall_raft_applied_index{job="rollcall"} >
      1000
    for: 2m
    labels:
      severity: warning
  - alert: RollcallLeaseAtRisk
    annotations:
      description: The node's heartbeats are reaching the leader late, and its lease came within {{ $value
        | humanizeDuration }} of expiring. If the lease expires, all of the node's device sessions end.
      runbook: docs/operating/alerts.md#rollcallleaseatrisk
      summary: The lease of {{ $labels.instance }} nearly expired
    expr: "min_over_time(rollcall_lease_remaining_seconds{job=\"rollcall\"}[5m]) < 1\n  and min_over_time(rollcall_ready{job=\"\
      rollcall\"}[5m]) == 1\n  unless max_over_time(rollcall_degraded{job=\"rollcall\"}[5m]) == 1"
    for: 5m
    labels:
      severity: warning
  - alert: RollcallNodeDown
    annotations:
      description: The node is down, its pod has not started, or Prometheus cannot reach it.
      runbook: docs/operating/alerts.md#rollcallnodedown
      summary: '{{ or $labels.instance "A voter" }} cannot be scraped'
    expr: up{job="rollcall"} == 0 or (count(up{job="rollcall"}) or vector(0)) < 3
    for: 3m
    labels:
      severity: warning
  - alert: RollcallNodeNotReady
    annotations:
      description: The node is running but does not accept calls. Its /readyz endpoint reports the reason.
      runbook: docs/operating/alerts.md#rollcallnodenotready
      summary: '{{ $labels.instance }} is not ready'
    expr: rollcall_ready{job="rollcall"} == 0
    for: 5m
    labels:
      severity: warning
  - alert: RollcallPeerLinkDown
    annotations:
      description: Both nodes are running, but {{ $labels.instance }} cannot forward calls to devices
        that are connected to {{ $labels.peer }}.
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
      description: The 99th percentile of fsync latency is {{ $value | humanizeDuration }}, which delays
        devices that are connecting.
      runbook: docs/operating/alerts.md#rollcallfsyncslow
      summary: The disk of {{ $labels.instance }} is slow
    expr: histogram_quantile(0.99, sum by (instance, le) (rate(rollcall_storage_fsync_seconds_bucket{job="rollcall"}[5m])))
      > 0.1
    for: 10m
    labels:
      severity: warning
  - alert: RollcallClockSkew
    annotations:
      description: The node's clock differs from the median of the voters' clocks by {{ $value | humanizeDuration
        }}. It may reject valid certificates and tokens, or accept expired ones.
      runbook: docs/operating/alerts.md#rollcallclockskew
      summary: The clock of {{ $labels.instance }} is wrong
    expr: abs(rollcall_clock_offset_seconds{job="rollcall"}) > 2
    for: 5m
    labels:
      severity: warning
  - alert: RollcallDiskFillsIn4h
    annotations:
      description: The prediction is based on the last hour's growth. A node stops when its disk is full.
      runbook: docs/operating/alerts.md#rollcalldiskfillsin4h
      summary: The disk of {{ $labels.instance }} will be full within four hours
    expr: "predict_linear(rollcall_data_dir_free_bytes{job=\"rollcall\"}[1h], 4 * 3600) < 0\n  and rollcall_data_dir_free_bytes{job=\"\
      rollcall\"} / rollcall_data_dir_size_bytes{job=\"rollcall\"} < 0.5"
    for: 30m
    labels:
      severity: warning
  - alert: RollcallClusterFaultBurnRate
    annotations:
      description: '{{ $value | humanizePercentage }} of calls are failing because of the cluster, rather
        than the caller or the device.'
      runbook: docs/operating/alerts.md#rollcallclusterfaultburnrate
      summary: Cluster faults are using up the error budget for calls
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
      description: The rate is {{ $value | humanize }} calls per second, which differs from the previous
        hour's by more than a factor of 3.
      runbook: docs/operating/alerts.md#rollcalltrafficjump
      summary: The call rate has changed sharply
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
      description: The call has been in flight for {{ $value | humanizeDuration }}, which exceeds max_timeout.
      runbook: docs/operating/alerts.md#rollcallpendingleak
      summary: A call on {{ $labels.instance }} is stuck
    expr: rollcall_oldest_call_seconds{job="rollcall"} > rollcall_max_timeout_seconds{job="rollcall"}
      + 60
    for: 5m
    labels:
      severity: warning
  - alert: RollcallDevicesLost
    annotations:
      description: The number of connected devices fell by more than 20% in ten minutes, to {{ $value
        }}.
      runbook: docs/operating/alerts.md#rollcalldeviceslost
      summary: Many devices have disconnected
    expr: "max(rollcall_registry_sessions{job=\"rollcall\"}) < (1 - 20 / 100) * max(rollcall_registry_sessions{job=\"\
      rollcall\"} offset 10m)\n  and max(rollcall_registry_sessions{job=\"rollcall\"} offset 10m) >= 10"
    for: 1m
    labels:
      severity: warning
  - alert: RollcallDeviceFlap
    annotations:
      description: Two processes are using the same device ID, or devices opened more than 3 sessions
        each on average in 15 minutes.
      runbook: docs/operating/alerts.md#rollcalldeviceflap
      summary: Devices are reconnecting frequently
    expr: "sum(increase(rollcall_device_flaps_total{job=\"rollcall\"}[15m])) > 0\n  or sum(increase(rollcall_device_sessions_opened_total{job=\"\
      rollcall\"}[15m]))\n    > 3 * clamp_min(sum(rollcall_device_sessions{job=\"rollcall\"}), 1)"
    for: 15m
    labels:
      severity: warning
  - alert: RollcallSiteLost
    annotations:
      description: Half of a site's devices disconnected within five seconds. Calls to the site fail with
        SITE_LOST until its devices return, for at most 30 seconds.
      runbook: docs/operating/alerts.md#rollcallsitelost
      summary: A site has gone offline
    expr: sum(increase(rollcall_sites_lost_total{job="rollcall"}[10m])) > 0
    for: 0m
    labels:
      severity: warning
  - alert: RollcallDevicesEjected
    annotations:
      description: '{{ $value }} devices, more than 10% of those connected, are ejected and receive no
        calls until they pass a health check.'
      runbook: docs/operating/alerts.md#rollcalldevicesejected
      summary: Many connected devices are failing health checks
    expr: "sum(rollcall_devices_ejected{job=\"rollcall\"}) > 10 / 100 * sum(rollcall_device_sessions{job=\"\
      rollcall\"})\n  and sum(rollcall_devices_ejected{job=\"rollcall\"}) >= 5"
    for: 5m
    labels:
      severity: warning
  - alert: RollcallDevicesMissing
    annotations:
      description: '{{ $value }} registered or enrolled devices in the namespace {{ $labels.device_namespace
        }} have gone offline and are not dismissed.'
      runbook: docs/operating/alerts.md#rollcalldevicesmissing
      summary: Devices of the group {{ $labels.group }} are missing
    expr: max by (device_namespace, group) (rollcall_devices_missing{job="rollcall"}) >= 1
    for: 30m
    labels:
      severity: warning
  - alert: RollcallGroupOffline
    annotations:
      description: In the namespace {{ $labels.device_namespace }}, the group has no connected device
        and {{ $value }} offline, so calls to it fail.
      runbook: docs/operating/alerts.md#rollcallgroupoffline
      summary: The group {{ $labels.group }} has lost all its devices
    expr: "max by (device_namespace, group) (\n  sum by (instance, device_namespace, group) (rollcall_fleet_offline_devices{job=\"\
      rollcall\"}) >= 1\n    and sum by (instance, device_namespace, group) (rollcall_fleet_connected_devices{job=\"\
      rollcall\"}) == 0\n    and on (instance) (rollcall_ready{job=\"rollcall\"} - rollcall_degraded{job=\"\
      rollcall\"} == 1)\n)"
    for: 5m
    labels:
      severity: warning
  - alert: RollcallWebhookFailing
    annotations:
      description: In the last 15 minutes, events were dropped because a webhook was slow or failed, or
        every attempt to post events failed.
      runbook: docs/operating/alerts.md#rollcallwebhookfailing
      summary: A webhook is failing
    expr: "sum(increase(rollcall_webhook_events_lost_total{job=\"rollcall\"}[15m])) > 0\n  or sum(increase(rollcall_webhook_batches_total{job=\"\
      rollcall\",result!=\"delivered\"}[15m])) > 0\n    unless sum(increase(rollcall_webhook_batches_total{job=\"\
      rollcall\",result=\"delivered\"}[15m])) > 0"
    for: 5m
    labels:
      severity: warning
  - alert: RollcallAttachRefused
    annotations:
      description: Nodes are refusing {{ $value | humanize }} device connections per second.
      runbook: docs/operating/alerts.md#rollcallattachrefused
      summary: Devices are being refused with {{ $labels.reason }}
    expr: sum by (reason) (rate(rollcall_device_attaches_refused_total{job="rollcall"}[5m])) > 1
    for: 10m
    labels:
      severity: warning
  - alert: RollcallProtocolErrors
    annotations:
      description: The devices violate the protocol or use an unsupported version of it. Fix or upgrade
        their software.
      runbook: docs/operating/alerts.md#rollcallprotocolerrors
      summary: Devices are being disconnected with {{ $labels.reason }}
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
      description: The certificate of the {{ $labels.listener }} listener expires in {{ $value | humanizeDuration
        }}. After that, new connections to the listener will fail.
      runbook: docs/operating/alerts.md#rollcallcertexpires
      summary: A certificate of {{ $labels.instance }} expires soon
    expr: min by (instance, listener) (rollcall_certificate_expiry_timestamp_seconds{job="rollcall"})
      - time() < 14 * 86400
    for: 1h
    labels:
      severity: warning
  - alert: RollcallCertReloadFailed
    annotations:
      description: The {{ $labels.listener }} listener still uses its previous certificate. The node may
        be unable to restart with the new files.
      runbook: docs/operating/alerts.md#rollcallcertreloadfailed
      summary: '{{ $labels.instance }} cannot reload a certificate'
    expr: max by (instance, listener) (rollcall_certificate_reload_failing{job="rollcall"}) > 0
    for: 5m
    labels:
      severity: warning
  - alert: RollcallAccessReloadFailed
    annotations:
      description: The node still enforces its previous rules, and may be unable to restart with the new
        files.
      runbook: docs/operating/alerts.md#rollcallaccessreloadfailed
      summary: '{{ $labels.instance }} cannot reload its access rules'
    expr: max by (instance) (rollcall_access_reload_failing{job="rollcall"}) > 0
    for: 5m
    labels:
      severity: warning
  - alert: RollcallIssuerUnavailable
    annotations:
      description: 'Keys that the node still has: {{ $labels.keys }}. Tokens that need another key fail
        with ISSUER_UNAVAILABLE.'
      runbook: docs/operating/alerts.md#rollcallissuerunavailable
      summary: '{{ $labels.instance }} cannot fetch the keys of a JWT issuer'
    expr: max by (instance, keys) (rollcall_access_issuers_failing{job="rollcall"}) > 0
    for: 5m
    labels:
      severity: warning
  - alert: RollcallVersionSkew
    annotations:
      description: The cluster is running {{ $value }} versions, which suggests an unfinished upgrade.
      runbook: docs/operating/alerts.md#rollcallversionskew
      summary: Nodes are running different versions
    expr: count(count by (version) (rollcall_build_info{job="rollcall"})) > 1
    for: 1h
    labels:
      severity: warning
  - alert: RollcallLogLinesDropped
    annotations:
      description: The node dropped {{ $value | humanize }} log lines in 15 minutes, because its standard
        error is not being read fast enough.
      runbook: docs/operating/alerts.md#rollcallloglinesdropped
      summary: '{{ $labels.instance }} is dropping log lines'
    expr: increase(rollcall_log_lines_dropped_total{job="rollcall"}[15m]) > 0
    for: 0m
    labels:
      severity: info
