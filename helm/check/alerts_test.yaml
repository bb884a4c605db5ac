# promtool unit tests for the alerts of a release `rel` in the namespace `ns`, with default
# thresholds and every alert enabled. Each test lists the alerts that must fire, and asserts that no
# others do. Tests that define no `up` series ignore the alerts for missing nodes. rules.py renders
# `rules.yaml` next to a copy of this file.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster under steady traffic fires no alerts
    interval: 1m
    input_series:
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x480'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x480'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '1x480'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x480'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x480'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '1x480'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x480'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '0x480'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '0x480'}
      - {series: 'rollcall_failure_tolerance{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x480'}
      - {series: 'rollcall_build_info{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",node="rel-rollcall-0",version="1.0.0"}', values: '1x480'}
      - {series: 'rollcall_build_info{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1",node="rel-rollcall-1",version="1.0.0"}', values: '1x480'}
      - {series: 'rollcall_link_up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",peer="rel-rollcall-1"}', values: '2x480'}
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="EXECUTED",reason="",fault=""}', values: '0+6000x480'}
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="UNKNOWN",reason="DEADLINE",fault="device"}', values: '0+600x480'}
      - {series: 'rollcall_calls_in_flight{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '20x480'}
      - {series: 'rollcall_oldest_call_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '20x480'}
      - {series: 'rollcall_max_timeout_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '300x480'}
      - {series: 'rollcall_device_sessions{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1000x480'}
      - {series: 'rollcall_device_sessions_opened_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1000+5x480'}
      - {series: 'rollcall_device_flaps_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x480'}
      - {series: 'rollcall_devices_ejected{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '3x480'}
      - {series: 'rollcall_device_attaches_refused_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",reason="CLOSE_CODE_UNAVAILABLE"}', values: '0+1x480'}
      - {series: 'rollcall_device_sessions_closed_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",reason="CLOSE_CODE_HEARTBEAT"}', values: '0+5x480'}
      - {series: 'rollcall_log_lines_dropped_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x480'}
      - {series: 'rollcall_storage_fsync_seconds_bucket{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",le="0.001"}', values: '0+600x480'}
      - {series: 'rollcall_storage_fsync_seconds_bucket{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",le="+Inf"}', values: '0+600x480'}
      - {series: 'rollcall_call_seconds_bucket{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",le="1"}', values: '0+600x480'}
      - {series: 'rollcall_call_seconds_bucket{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",le="+Inf"}', values: '0+600x480'}
      - {series: 'rollcall_raft_leader_changes_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x240 1x240'}
      - {series: 'rollcall_raft_last_log_index{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '100+600x480'}
      - {series: 'rollcall_raft_applied_index{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '90+600x480'}
      - {series: 'rollcall_lease_remaining_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '2.7x480'}
      - {series: 'rollcall_sites_lost_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x480'}
      - {series: 'rollcall_data_dir_free_bytes{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '8e9x480'}
      - {series: 'rollcall_data_dir_size_bytes{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1e10x480'}
    promql_expr_test:
      # Check shortly after the install, and again much later.
      - {eval_time: 25m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - {eval_time: 7h, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}

  - name: the quorum is lost, and the remaining node is degraded
    interval: 1m
    input_series:
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x5 0x15'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '1x5 0x15'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x5 1x15'}
    promql_expr_test:
      - {eval_time: 6m, expr: 'ALERTS{alertstate="firing",alertname="RollcallNoLeader"}', exp_samples: []}
      - eval_time: 12m
        expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallFailureToleranceZero",severity="warning"}', value: 1}
          - {labels: '{alertname="RollcallNoLeader",severity="critical"}', value: 1}
          - {labels: '{alertname="RollcallNodeDown",severity="warning"}', value: 2}
    alert_rule_test:
      - eval_time: 12m
        alertname: RollcallNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: rel-rollcall, namespace: ns}
            exp_annotations:
              summary: Rollcall has no leader
              description: Devices cannot connect and the registry is read-only. Running nodes still serve calls to connected devices.
              runbook: docs/operating/alerts.md#rollcallnoleader

  - name: the three expected replicas are running, but the cluster still has five voters
    interval: 1m
    input_series:
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '1x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '0x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '0x20'}
      - {series: 'rollcall_failure_tolerance{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x20'}
    promql_expr_test:
      - eval_time: 12m
        expr: count by (alertname, namespace, job) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="RollcallFailureToleranceZero",namespace="ns",job="rel-rollcall"}', value: 1}]

  - name: one node is partitioned from the others and reports no leader
    interval: 1m
    input_series:
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '1x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '0x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '0x20'}
    promql_expr_test:
      - eval_time: 12m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples: [{labels: '{alertname="RollcallFailureToleranceZero"}', value: 1}]

  - name: all nodes crash together, and their series disappear
    interval: 1m
    input_series:
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x5 0x15'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x5 0x15'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '1x5 0x15'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x5 stale'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x5 stale'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '1x5 stale'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x5 stale'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '0x5 stale'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '0x5 stale'}
    promql_expr_test:
      - {eval_time: 5m, expr: 'ALERTS{alertname="RollcallNoLeader"}', exp_samples: []}
      - eval_time: 8m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname="RollcallNoLeader"})
        exp_samples: [{labels: '{alertname="RollcallNoLeader"}', value: 1}]
      - eval_time: 12m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallFailureToleranceZero"}', value: 1}
          - {labels: '{alertname="RollcallNoLeader"}', value: 1}
          - {labels: '{alertname="RollcallNodeDown"}', value: 3}

  - name: after a restart of all nodes none becomes ready
    interval: 1m
    input_series:
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '1x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x20'}
    promql_expr_test:
      - eval_time: 12m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallFailureToleranceZero"}', value: 1}
          - {labels: '{alertname="RollcallNoLeader"}', value: 1}
          - {labels: '{alertname="RollcallNodeNotReady"}', value: 1}

  - name: one of three voters is down, and a learner does not count as a replacement
    interval: 1m
    input_series:
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '0x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '0x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-learner-0"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-learner-0"}', values: '0x20'}
    promql_expr_test:
      - eval_time: 12m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallFailureToleranceZero"}', value: 1}
          - {labels: '{alertname="RollcallNodeDown"}', value: 1}

  - name: one of three voters is pending and has no scrape target, and a learner does not count as a replacement
    interval: 1m
    input_series:
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x20'}
      - {series: 'up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-learner-0"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 12m
        alertname: RollcallNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: rel-rollcall, namespace: ns}
            exp_annotations:
              summary: A voter cannot be scraped
              description: The node is down, its pod has not started, or Prometheus cannot reach it.
              runbook: docs/operating/alerts.md#rollcallnodedown

  - name: nothing is scraped at all
    interval: 1m
    input_series: [{series: 'up{job="other"}', values: '1x20'}]
    promql_expr_test:
      - eval_time: 12m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallFailureToleranceZero"}', value: 1}
          - {labels: '{alertname="RollcallNoLeader"}', value: 1}
          - {labels: '{alertname="RollcallNodeDown"}', value: 1}

  - name: a link to a running node is down, and links to the node itself or to a removed node are ignored
    interval: 1m
    input_series:
      - {series: 'rollcall_link_up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",peer="rel-rollcall-1"}', values: '0x20'}
      - {series: 'rollcall_link_up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",peer="gone"}', values: '0x20'}
      - {series: 'rollcall_link_up{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1",peer="rel-rollcall-1"}', values: '0x20'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x20'}
    promql_expr_test:
      - eval_time: 4m
        expr: count by (alertname, peer) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallPeerLinkDown",peer="rel-rollcall-1"}', value: 1}]

  - name: the leader changes every two minutes
    interval: 1m
    input_series:
      - {series: 'rollcall_raft_leader_changes_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0 0 1 1 2 2 3 3 4 4 5 5 6 6 7 7 8 8 9 9'}
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallLeaderFlapping"}', value: 1}]

  - name: a node falls behind the log
    interval: 1m
    input_series:
      - {series: 'rollcall_raft_last_log_index{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '100+600x20'}
      - {series: 'rollcall_raft_applied_index{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '100+100x20'}
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallApplyLag",instance="rel-rollcall-0"}', value: 1}]

  - name: late heartbeats make a lease nearly expire
    interval: 1m
    input_series:
      - {series: 'rollcall_lease_remaining_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '2.7 0.4 2.7 0.3 2.7 0.4 2.7 0.3 2.7 0.4 2.7 0.3 2.7 0.4 2.7 0.3'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x20'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x20'}
    promql_expr_test:
      - eval_time: 14m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallLeaseAtRisk",instance="rel-rollcall-0"}', value: 1}]

  - name: many devices with the same site label disconnect together
    interval: 1m
    input_series:
      - {series: 'rollcall_sites_lost_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x5 1x15'}
    promql_expr_test:
      - eval_time: 10m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallSiteLost"}', value: 1}]

  - name: one fsync in ten takes half a second
    interval: 1m
    input_series:
      - {series: 'rollcall_storage_fsync_seconds_bucket{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",le="0.001"}', values: '0+90x30'}
      - {series: 'rollcall_storage_fsync_seconds_bucket{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",le="0.5"}', values: '0+100x30'}
      - {series: 'rollcall_storage_fsync_seconds_bucket{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",le="+Inf"}', values: '0+100x30'}
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallFsyncSlow",instance="rel-rollcall-0"}', value: 1}]

  - name: a learner's filling disk fires the alert, but another release's disk and a slowly filling disk do not
    interval: 1m
    input_series:
      - {series: 'rollcall_data_dir_free_bytes{job="rel-rollcall",namespace="ns",instance="rel-rollcall-learner-0"}', values: '4e9-2e7x120'}
      - {series: 'rollcall_data_dir_size_bytes{job="rel-rollcall",namespace="ns",instance="rel-rollcall-learner-0"}', values: '1e10x120'}
      - {series: 'rollcall_data_dir_free_bytes{job="other",namespace="ns",instance="other-0"}', values: '4e9-2e7x120'}
      - {series: 'rollcall_data_dir_size_bytes{job="other",namespace="ns",instance="other-0"}', values: '1e10x120'}
      - {series: 'rollcall_data_dir_free_bytes{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '6e9-3e5x120'}
      - {series: 'rollcall_data_dir_size_bytes{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1e10x120'}
    promql_expr_test:
      - eval_time: 100m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples:
          - {labels: '{alertname="RollcallDiskFillsIn4h",instance="rel-rollcall-learner-0"}', value: 1}

  - name: 2% of calls fail because of cluster faults
    interval: 1m
    input_series:
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="EXECUTED",reason="",fault=""}', values: '0+9800x120'}
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="NOT_EXECUTED",reason="HOLDER_UNREACHABLE",fault="cluster"}', values: '0+200x120'}
    promql_expr_test:
      - eval_time: 90m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallClusterFaultBurnRate"}', value: 1}]

  - name: at one call a minute, a single failure does not fire the burn rate alert
    interval: 1m
    input_series:
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="EXECUTED",reason="",fault=""}', values: '0+1x120'}
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="NOT_EXECUTED",reason="HOLDER_UNREACHABLE",fault="cluster"}', values: '0x60 1x60'}
    promql_expr_test:
      - {eval_time: 63m, expr: 'ALERTS{alertname="RollcallClusterFaultBurnRate"}', exp_samples: []}
      - {eval_time: 90m, expr: 'ALERTS{alertname="RollcallClusterFaultBurnRate"}', exp_samples: []}

  - name: at one call a minute, sustained failures fire the burn rate alert
    interval: 1m
    input_series:
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="EXECUTED",reason="",fault=""}', values: '0+1x60 60x60'}
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="NOT_EXECUTED",reason="HOLDER_UNREACHABLE",fault="cluster"}', values: '0x60 1+1x60'}
    promql_expr_test:
      - {eval_time: 65m, expr: 'ALERTS{alertname="RollcallClusterFaultBurnRate"}', exp_samples: []}
      - eval_time: 75m
        expr: count by (alertname) (ALERTS{alertname="RollcallClusterFaultBurnRate"})
        exp_samples: [{labels: '{alertname="RollcallClusterFaultBurnRate"}', value: 1}]

  - name: failures caused by devices fire no alerts
    interval: 1m
    input_series:
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="EXECUTED",reason="",fault=""}', values: '0+9800x120'}
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="EXECUTED",reason="DEVICE_ERROR",fault="device"}', values: '0+200x120'}
    promql_expr_test:
      - {eval_time: 90m, expr: 'ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"}', exp_samples: []}

  - name: call latency exceeds the threshold
    interval: 1m
    input_series:
      - {series: 'rollcall_call_seconds_bucket{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",le="10"}', values: '0+90x30'}
      - {series: 'rollcall_call_seconds_bucket{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",le="20"}', values: '0+100x30'}
      - {series: 'rollcall_call_seconds_bucket{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",le="+Inf"}', values: '0+100x30'}
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallCallP99"}', value: 1}]

  - name: the call rate drops
    interval: 1m
    input_series:
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="peer",outcome="EXECUTED",reason="",fault=""}', values: '0+6000x120 720000x40'}
    promql_expr_test:
      - {eval_time: 119m, expr: 'ALERTS{alertname="RollcallTrafficJump"}', exp_samples: []}
      - eval_time: 139m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallTrafficJump"}', value: 1}]

  - name: one call is stuck, while calls on another node stay within max_timeout
    interval: 1m
    input_series:
      - {series: 'rollcall_calls_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",path="local",outcome="EXECUTED",reason="",fault=""}', values: '0+6000x60'}
      - {series: 'rollcall_oldest_call_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x10 0+60x50'}
      - {series: 'rollcall_max_timeout_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '300x60'}
      - {series: 'rollcall_oldest_call_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '290x60'}
      - {series: 'rollcall_max_timeout_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '300x60'}
    promql_expr_test:
      - {eval_time: 15m, expr: 'ALERTS{alertname="RollcallPendingLeak"}', exp_samples: []}
      - eval_time: 30m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallPendingLeak",instance="rel-rollcall-0"}', value: 1}]

  - name: among 1000 devices, two processes use the same device ID and supersede each other every five minutes
    interval: 1m
    input_series:
      - {series: 'rollcall_device_sessions{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1000x60'}
      - {series: 'rollcall_device_sessions_opened_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1000+1x60'}
      - {series: 'rollcall_device_flaps_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x9 1x4 2x4 3x4 4x4 5x4 6x4 7x4 8x4'}
    promql_expr_test:
      - eval_time: 40m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallDeviceFlap"}', value: 1}]

  - name: a site loses its network, then its devices reconnect repeatedly
    interval: 1m
    input_series:
      - {series: 'rollcall_device_sessions{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1000x30 700x60'}
      - {series: 'rollcall_registry_sessions{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1000x30 700x60'}
      - {series: 'rollcall_device_sessions_opened_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1000x40 1000+200x50'}
    promql_expr_test:
      - {eval_time: 29m, expr: 'ALERTS{alertname=~"RollcallDevice.*"}', exp_samples: []}
      - eval_time: 35m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallDevicesLost"}', value: 1}]
      - eval_time: 85m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallDeviceFlap"}', value: 1}]

  - name: one of two nodes cannot be scraped for a while, and its devices stay connected
    interval: 1m
    input_series:
      - {series: 'rollcall_device_sessions{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '500x60'}
      - {series: 'rollcall_device_sessions{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '500x30 stale _x30'}
      - {series: 'rollcall_registry_sessions{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1000x60'}
      - {series: 'rollcall_registry_sessions{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1000x30 stale _x30'}
    promql_expr_test:
      - {eval_time: 40m, expr: 'ALERTS{alertname="RollcallDevicesLost"}', exp_samples: []}

  - name: 20% of the devices are ejected for failing their health checks
    interval: 1m
    input_series:
      - {series: 'rollcall_device_sessions{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '100x30'}
      - {series: 'rollcall_devices_ejected{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '20x30'}
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallDevicesEjected"}', value: 1}]

  - name: a kiosk stays missing, while a door returns
    interval: 1m
    input_series:
      - {series: 'rollcall_devices_missing{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="default",group="kiosks"}', values: '1x50'}
      - {series: 'rollcall_devices_missing{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1",device_namespace="default",group="kiosks"}', values: '1x50'}
      - {series: 'rollcall_devices_missing{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="default",group="doors"}', values: '1x10 0x40'}
    promql_expr_test:
      - eval_time: 40m
        expr: count by (alertname, group) (ALERTS{alertstate="firing",alertname="RollcallDevicesMissing"})
        exp_samples: [{labels: '{alertname="RollcallDevicesMissing",group="kiosks"}', value: 1}]

  - name: one tenant's group loses all its devices, and outdated nodes do not hide that
    interval: 1m
    input_series:
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x40'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x40'}
      - {series: 'rollcall_fleet_connected_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="acme",group="doors",site="oslo"}', values: '2x9 0x20 1x9'}
      - {series: 'rollcall_fleet_offline_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="acme",group="doors",site="oslo"}', values: '0x9 2x20 1x9'}
      - {series: 'rollcall_fleet_connected_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="acme",group="doors",site="rome"}', values: '1x9 0x30'}
      - {series: 'rollcall_fleet_offline_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="acme",group="doors",site="rome"}', values: '0x9 1x30'}
      # Another tenant has a group of the same name.
      - {series: 'rollcall_fleet_connected_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="globex",group="doors",site="oslo"}', values: '5x40'}
      - {series: 'rollcall_fleet_offline_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="globex",group="doors",site="oslo"}', values: '0x40'}
      # This node is cut off, and later restarts with its outdated replica.
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x40'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '0x7 1x11 0x20'}
      - {series: 'rollcall_fleet_connected_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1",device_namespace="acme",group="doors",site="oslo"}', values: '2x20 _x19'}
      - {series: 'rollcall_fleet_offline_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1",device_namespace="acme",group="doors",site="oslo"}', values: '0x20 _x19'}
    promql_expr_test:
      - {eval_time: 14m, expr: 'ALERTS{alertstate="firing",alertname="RollcallGroupOffline"}', exp_samples: []}
      - eval_time: 20m
        expr: count by (device_namespace, group) (ALERTS{alertstate="firing",alertname="RollcallGroupOffline"})
        exp_samples:
          - {labels: '{device_namespace="acme",group="doors"}', value: 1}
      - {eval_time: 32m, expr: 'ALERTS{alertstate="firing",alertname="RollcallGroupOffline"}', exp_samples: []}

  - name: no group is offline in a rolling restart, with one site left, or after it is decommissioned
    interval: 1m
    input_series:
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '1x40'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x40'}
      # The only door reconnects after each node's restart.
      - {series: 'rollcall_fleet_connected_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="default",group="doors",site=""}', values: '1x4 0 0 1 0 0 1 0 0 1x27'}
      - {series: 'rollcall_fleet_offline_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="default",group="doors",site=""}', values: '0x4 1 1 0 1 1 0 1 1 0x27'}
      - {series: 'rollcall_fleet_connected_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="default",group="kiosks",site="oslo"}', values: '0x40'}
      - {series: 'rollcall_fleet_offline_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="default",group="kiosks",site="oslo"}', values: '3x40'}
      - {series: 'rollcall_fleet_connected_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="default",group="kiosks",site="rome"}', values: '1x40'}
      - {series: 'rollcall_fleet_offline_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="default",group="kiosks",site="rome"}', values: '0x40'}
      # Deleted, disabled, dismissed and intermittent devices do not count as offline.
      - {series: 'rollcall_fleet_connected_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="default",group="retired",site=""}', values: '4x9 0x30'}
      - {series: 'rollcall_fleet_offline_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",device_namespace="default",group="retired",site=""}', values: '0x40'}
      # One node is cut off and another is catching up, both since the door was offline.
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x40'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '1x40'}
      - {series: 'rollcall_fleet_connected_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1",device_namespace="default",group="doors",site=""}', values: '0x40'}
      - {series: 'rollcall_fleet_offline_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1",device_namespace="default",group="doors",site=""}', values: '1x40'}
      - {series: 'rollcall_ready{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '0x40'}
      - {series: 'rollcall_degraded{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2"}', values: '0x40'}
      - {series: 'rollcall_fleet_connected_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2",device_namespace="default",group="doors",site=""}', values: '0x40'}
      - {series: 'rollcall_fleet_offline_devices{job="rel-rollcall",namespace="ns",instance="rel-rollcall-2",device_namespace="default",group="doors",site=""}', values: '1x40'}
    promql_expr_test:
      - {eval_time: 40m, expr: 'last_over_time(ALERTS{alertstate="firing",alertname="RollcallGroupOffline"}[40m])', exp_samples: []}

  - name: one webhook loses events while others work
    interval: 1m
    input_series:
      - {series: 'rollcall_webhook_batches_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",result="delivered"}', values: '0+100x60'}
      - {series: 'rollcall_webhook_batches_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",result="failed"}', values: '0x9 3+3x9 30x40'}
      - {series: 'rollcall_webhook_events_lost_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x12 5+5x6 35x40'}
    promql_expr_test:
      - eval_time: 20m
        expr: count (ALERTS{alertstate="firing",alertname="RollcallWebhookFailing"})
        exp_samples:
          - {labels: '{}', value: 1}
      - {eval_time: 40m, expr: 'ALERTS{alertstate="firing",alertname="RollcallWebhookFailing"}', exp_samples: []}

  - name: the only webhook fails, and has lost no event yet
    interval: 1m
    input_series:
      - {series: 'rollcall_webhook_batches_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",result="delivered"}', values: '7x30'}
      - {series: 'rollcall_webhook_batches_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",result="failed"}', values: '0x19 1+1x10'}
      - {series: 'rollcall_webhook_events_lost_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x30'}
    promql_expr_test:
      - {eval_time: 19m, expr: 'ALERTS{alertstate="firing",alertname="RollcallWebhookFailing"}', exp_samples: []}
      - eval_time: 28m
        expr: count (ALERTS{alertstate="firing",alertname="RollcallWebhookFailing"})
        exp_samples:
          - {labels: '{}', value: 1}

  - name: a webhook's retries succeed
    interval: 1m
    input_series:
      - {series: 'rollcall_webhook_batches_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",result="delivered"}', values: '0+100x30'}
      - {series: 'rollcall_webhook_batches_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",result="failed"}', values: '0+2x30'}
      - {series: 'rollcall_webhook_events_lost_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x30'}
    promql_expr_test:
      - {eval_time: 30m, expr: 'last_over_time(ALERTS{alertstate="firing",alertname="RollcallWebhookFailing"}[30m])', exp_samples: []}

  - name: invalid files alert until they are fixed, but not while a key follows its certificate
    interval: 1m
    input_series:
      - {series: 'rollcall_certificate_reload_failing{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",listener="services"}', values: '0x9 1x80 0x10'}
      - {series: 'rollcall_certificate_reload_failing{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",listener="peers"}', values: '0x83 1 0x16'}
      - {series: 'rollcall_access_reload_failing{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x9 1x80 0x10'}
    promql_expr_test:
      - eval_time: 84m
        expr: count by (alertname, listener) (ALERTS{alertstate="firing",alertname=~".*ReloadFailed"})
        exp_samples:
          - {labels: '{alertname="RollcallCertReloadFailed",listener="services"}', value: 1}
          - {labels: '{alertname="RollcallAccessReloadFailed"}', value: 1}
      - {eval_time: 93m, expr: 'ALERTS{alertname=~".*ReloadFailed"}', exp_samples: []}

  - name: hundreds of devices are refused
    interval: 1m
    input_series:
      - {series: 'rollcall_device_attaches_refused_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",reason="CLOSE_CODE_FORBIDDEN"}', values: '0+100x30'}
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname, reason) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallAttachRefused",reason="CLOSE_CODE_FORBIDDEN"}', value: 1}]

  - name: the first protocol error fires the alert, which resolves after 15 minutes
    interval: 1m
    input_series:
      - {series: 'rollcall_device_sessions_closed_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",reason="CLOSE_CODE_PROTOCOL_ERROR"}', values: '_x10 1x60'}
    promql_expr_test:
      - eval_time: 12m
        expr: count by (alertname, reason) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallProtocolErrors",reason="CLOSE_CODE_PROTOCOL_ERROR"}', value: 1}]
      - {eval_time: 50m, expr: 'ALERTS{alertname="RollcallProtocolErrors"}', exp_samples: []}

  - name: agents use an unsupported protocol version
    interval: 1m
    input_series:
      - {series: 'rollcall_device_attaches_refused_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",reason="CLOSE_CODE_VERSION"}', values: '0x10 0+1x30'}
    promql_expr_test:
      - eval_time: 20m
        expr: count by (alertname, reason) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallProtocolErrors",reason="CLOSE_CODE_VERSION"}', value: 1}]

  - name: a certificate is not renewed
    interval: 1m
    input_series:
      - {series: 'rollcall_certificate_expiry_timestamp_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",listener="peers"}', values: '1212000x150'}
      - {series: 'rollcall_certificate_expiry_timestamp_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",listener="services"}', values: '7776000x150'}
    promql_expr_test:
      - {eval_time: 30m, expr: 'ALERTS{alertname="RollcallCertExpires"}', exp_samples: []}
      - eval_time: 2h
        expr: count by (alertname, instance, listener) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallCertExpires",instance="rel-rollcall-0",listener="peers"}', value: 1}]

  - name: an identity provider is down briefly for one node, and for long for another
    interval: 1m
    input_series:
      - {series: 'rollcall_access_issuers_failing{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",keys="none"}', values: '1x20'}
      - {series: 'rollcall_access_issuers_failing{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",keys="previous"}', values: '0x20'}
      - {series: 'rollcall_access_issuers_failing{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1",keys="previous"}', values: '0x7 1x2 0x10'}
    promql_expr_test:
      - eval_time: 10m
        expr: count by (alertname, instance, keys) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallIssuerUnavailable",instance="rel-rollcall-0",keys="none"}', value: 1}]

  - name: an upgrade stopped half-way
    interval: 1m
    input_series:
      - {series: 'rollcall_build_info{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0",node="rel-rollcall-0",version="1.0.0"}', values: '1x120'}
      - {series: 'rollcall_build_info{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1",node="rel-rollcall-1",version="1.1.0"}', values: '1x120'}
    promql_expr_test:
      - {eval_time: 50m, expr: 'ALERTS{alertstate="firing",alertname="RollcallVersionSkew"}', exp_samples: []}
      - eval_time: 90m
        expr: count by (alertname) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallVersionSkew"}', value: 1}]

  - name: one node's clock is behind
    interval: 1m
    input_series:
      - {series: 'rollcall_clock_offset_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0.02x20'}
      - {series: 'rollcall_clock_offset_seconds{job="rel-rollcall",namespace="ns",instance="rel-rollcall-1"}', values: '-30x20'}
    promql_expr_test:
      - eval_time: 10m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallClockSkew",instance="rel-rollcall-1"}', value: 1}]

  - name: log lines are dropped
    interval: 1m
    input_series:
      - {series: 'rollcall_log_lines_dropped_total{job="rel-rollcall",namespace="ns",instance="rel-rollcall-0"}', values: '0x10 40x20'}
    promql_expr_test:
      - eval_time: 15m
        expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname!~"Rollcall(FailureToleranceZero|NoLeader|NodeDown)"})
        exp_samples: [{labels: '{alertname="RollcallLogLinesDropped",instance="rel-rollcall-0"}', value: 1}]
