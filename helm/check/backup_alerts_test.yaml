# promtool's unit tests of the backup alerts, for a release `rel` in the namespace `ns`. The series are
# those of kube-state-metrics. Timestamps are seconds since the start of the test; 288 samples span one day.
rule_files: [backup_rules.yaml]
evaluation_interval: 5m
tests:
  - name: daily backups succeed, while another release fails
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_created{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x287 86400x112'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '60x288 86460x111'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '86400x287 172800x112'}
      - {series: 'kube_job_status_start_time{namespace="ns",job_name="other-rollcall-backup-1500"}', values: '90000x400'}
      - {series: 'kube_job_failed{namespace="ns",job_name="other-rollcall-backup-1500",condition="true"}', values: '1x400'}
    promql_expr_test:
      - {eval_time: 23h, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - {eval_time: 30h, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}

  - name: a backup fails, and a later one succeeds
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_created{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x287 86400x112'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '60x335 100800x64'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '86400x287 172800x112'}
      - {series: 'kube_job_status_start_time{namespace="ns",job_name="rel-rollcall-backup-1440"}', values: '_x288 86400x112'}
      - {series: 'kube_job_failed{namespace="ns",job_name="rel-rollcall-backup-1440",condition="true"}', values: '_x290 1x110'}
    promql_expr_test:
      - {eval_time: 24h, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 24h30m
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallBackupFailed"}', value: 1}
      - eval_time: 27h
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallBackupFailed"}', value: 1}
          - {labels: '{alertname="RollcallBackupOverdue"}', value: 1}
      - {eval_time: 29h, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}

  - name: the first backup fails
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_created{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '_x12 3600x388'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '3600x11 90000x288 176400x99'}
      - {series: 'kube_job_status_start_time{namespace="ns",job_name="rel-rollcall-backup-60"}', values: '_x12 3600x388'}
      - {series: 'kube_job_failed{namespace="ns",job_name="rel-rollcall-backup-60",condition="true"}', values: '_x14 1x386'}
    promql_expr_test:
      - {eval_time: 30m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 2h
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallBackupFailed"}', value: 1}
      - eval_time: 27h
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallBackupFailed"}', value: 1}
          - {labels: '{alertname="RollcallBackupOverdue"}', value: 1}

  - name: the CronJob is suspended, so it has no next schedule time
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_created{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '60x400'}
    promql_expr_test:
      - {eval_time: 25h, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 27h
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallBackupOverdue"}', value: 1}

  - name: the CronJob cannot create its Job
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_created{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '60x400'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '86400x400'}
    promql_expr_test:
      - {eval_time: 25h, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 27h
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallBackupOverdue"}', value: 1}

  - name: a weekly backup is not due yet
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_created{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x400'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '60x400'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '604800x400'}
    promql_expr_test:
      - {eval_time: 30h, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}

  - name: the first weekly backup is not due yet
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_created{namespace="ns",cronjob="rel-rollcall-backup"}', values: '0x400'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="ns",cronjob="rel-rollcall-backup"}', values: '604800x400'}
    promql_expr_test:
      - {eval_time: 30h, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}

  - name: kube-state-metrics is missing
    interval: 5m
    input_series: []
    promql_expr_test:
      - eval_time: 27h
        expr: count by (alertname) (ALERTS{alertstate="firing"})
        exp_samples:
          - {labels: '{alertname="RollcallBackupOverdue"}', value: 1}
