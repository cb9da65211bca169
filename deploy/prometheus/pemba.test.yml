# Tests of the alert rules: make integration ONLY=alerts
rule_files: [pemba.rules.yml]
evaluation_interval: 15s
tests:
  - name: a healthy cluster raises no alert
    interval: 15s
    input_series:
      - {series: 'up{job="pemba",instance="n1"}', values: 1x200}
      - {series: 'pemba_ready{instance="n1"}', values: 1x200}
      - {series: 'pemba_alarm{instance="n1",cause="slow_disk"}', values: 0x200}
      - {series: 'pemba_raft_state{instance="n1",state="leader"}', values: 1x200}
      - {series: 'pemba_raft_term{instance="n1"}', values: 7x200}
      - {series: 'pemba_raft_last_contact_seconds{instance="n1"}', values: 0x200}
      - {series: 'pemba_raft_lag_entries{instance="n1"}', values: 3x200}
      - {series: 'pemba_raft_log_bytes{instance="n1"}', values: 6e7x200}
      - {series: 'pemba_disk_free_bytes{instance="n1"}', values: 5e10x200}
      - {series: 'pemba_memory_used_bytes{instance="n1"}', values: 4e9x200}
      - {series: 'pemba_memory_limit_bytes{instance="n1"}', values: 1e10x200}
      - {series: 'pemba_store_fullest_tenant_ratio{instance="n1",tenant="shop"}', values: 0.1x200}
      - {series: 'pemba_requests_total{instance="n1",code="OK"}', values: 0+90000x200}
      - {series: 'pemba_requests_total{instance="n1",code="Unavailable"}', values: 0+2x200}
      - {series: 'pemba_expensive_questions_waiting{instance="n1"}', values: 2x200}
      - {series: 'pemba_expensive_questions_refused_total{instance="n1"}', values: 5x200}
      - {series: 'pemba_request_duration_seconds_bucket{instance="n1",method="Check",le="0.01"}', values: 0+100x200}
      - {series: 'pemba_request_duration_seconds_bucket{instance="n1",method="Check",le="+Inf"}', values: 0+100x200}
      - {series: 'pemba_tls_certificate_expiry_timestamp_seconds{instance="n1",port="client"}', values: 9e9x200}
      - {series: 'pemba_tls_authority_expiry_timestamp_seconds{instance="n1",port="node"}', values: 3e6x200}
      - {series: 'pemba_key_expiry_timestamp_seconds{instance="n1",key="app 1a2b3c4d"}', values: 2e6x200}
      - {series: 'pemba_reload_failed{instance="n1",files="keys"}', values: 0x200}
      - {series: 'pemba_audit_shortfall_seconds{instance="n1",log="changes"}', values: 0x200}
      - {series: 'pemba_audit_gaps{instance="n1"}', values: 1x200}
      - {series: 'pemba_decision_log_dropped_total{instance="n1"}', values: 5x200}
      - {series: 'pemba_backup_failed{instance="n1"}', values: 0x200}
      - {series: 'pemba_backup_last_success_timestamp_seconds{instance="n1"}', values: 0x200}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 45m}

  - name: each condition fires its alert
    interval: 15s
    input_series:
      - {series: 'up{job="pemba",instance="n2"}', values: 0x200}
      - {series: 'pemba_raft_state{instance="n1",state="leader"}', values: 0x200}
      - {series: 'pemba_raft_term{instance="n1"}', values: 0+1x200}
      - {series: 'pemba_raft_last_contact_seconds{instance="n1"}', values: 0+15x200}
      - {series: 'pemba_raft_log_bytes{instance="n1"}', values: 3e8x200}
      - {series: 'pemba_disk_free_bytes{instance="n1"}', values: 1e9x200}
      - {series: 'pemba_memory_used_bytes{instance="n1"}', values: 7e9x200}
      - {series: 'pemba_memory_limit_bytes{instance="n1"}', values: 1e10x200}
      - {series: 'pemba_store_fullest_tenant_ratio{instance="n1",tenant="shop"}', values: 0.9x200}
      - {series: 'pemba_requests_total{instance="n1",code="Unavailable"}', values: 0+90x200}
      - {series: 'pemba_expensive_questions_refused_total{instance="n1"}', values: 0+5x200}
      - {series: 'pemba_request_duration_seconds_bucket{instance="n1",method="Check",le="0.01"}', values: 0+50x200}
      - {series: 'pemba_request_duration_seconds_bucket{instance="n1",method="Check",le="0.1"}', values: 0+100x200}
      - {series: 'pemba_request_duration_seconds_bucket{instance="n1",method="Check",le="+Inf"}', values: 0+100x200}
      - {series: 'pemba_tls_certificate_expiry_timestamp_seconds{instance="n1",port="client"}', values: 86400x200}
      - {series: 'pemba_tls_authority_expiry_timestamp_seconds{instance="n1",port="node"}', values: 2e6x200}
      - {series: 'pemba_key_expiry_timestamp_seconds{instance="n1",key="app 1a2b3c4d"}', values: 86400x200}
      - {series: 'pemba_reload_failed{instance="n1",files="keys"}', values: 1x200}
      - {series: 'pemba_audit_gaps{instance="n1"}', values: 0x100 1x100}
      - {series: 'pemba_decision_log_dropped_total{instance="n1"}', values: 0+5x200}
      - {series: 'pemba_backup_failed{instance="n1"}', values: 1x200}
      - {series: 'pemba_backup_last_success_timestamp_seconds{instance="n1"}', values: -200000x200}
    promql_expr_test:
      - expr: 'count by (alertname, problem) (ALERTS{alertstate="firing"})'
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="PembaAuditIncomplete",problem="has a gap"}', value: 1}
          - {labels: '{alertname="PembaBackupFailed"}', value: 1}
          - {labels: '{alertname="PembaBackupOld"}', value: 1}
          - {labels: '{alertname="PembaCredentialExpires",problem="certificate"}', value: 1}
          - {labels: '{alertname="PembaCredentialExpires",problem="certificate authority"}', value: 1}
          - {labels: '{alertname="PembaCredentialExpires",problem="key"}', value: 1}
          - {labels: '{alertname="PembaDecisionsDropped"}', value: 1}
          - {labels: '{alertname="PembaDiskLow",problem="less than 2 GB is free"}', value: 1}
          - {labels: '{alertname="PembaDiskLow",problem="the log grows without a snapshot"}', value: 1}
          - {labels: '{alertname="PembaElections"}', value: 1}
          - {labels: '{alertname="PembaErrors"}', value: 1}
          - {labels: '{alertname="PembaLags"}', value: 1}
          - {labels: '{alertname="PembaMemoryLow",problem="half of the memory"}', value: 1}
          - {labels: '{alertname="PembaMemoryLow",problem="80 % of the limit of a tenant"}', value: 1}
          - {labels: '{alertname="PembaNoLeader"}', value: 1}
          - {labels: '{alertname="PembaNodeNotReady"}', value: 1}
          - {labels: '{alertname="PembaReloadFailed"}', value: 1}
          - {labels: '{alertname="PembaSlowChecks",problem="takes more than 50 ms for one check in a hundred"}', value: 1}
          - {labels: '{alertname="PembaSlowChecks",problem="gets too many expensive questions"}', value: 1}
          - {labels: '{alertname="PembaStoreFull"}', value: 1}
    alert_rule_test:
      - alertname: PembaCredentialExpires
        eval_time: 0m
        exp_alerts:
          - exp_labels: {severity: warning, problem: certificate, instance: n1, port: client}
            exp_annotations:
              summary: The certificate of the client port of node n1 expires in 1d 0h 0m 0s.
              runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-credential-expires
          - exp_labels: {severity: warning, problem: certificate authority, instance: n1, port: node}
            exp_annotations:
              summary: The certificate authority of the node port of node n1 expires in 23d 3h 33m 20s.
              runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-credential-expires
          - exp_labels: {severity: warning, problem: key, key: app 1a2b3c4d}
            exp_annotations:
              summary: The key app 1a2b3c4d expires in 1d 0h 0m 0s.
              runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-credential-expires

  - name: one alert covers all alarms while they are active, and their cause decides its severity
    interval: 15s
    input_series:
      - {series: 'pemba_alarm{instance="n1",cause="damaged_file"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="slow_disk"}', values: 0x40 1x40 0x40}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 9m}
      - {expr: 'count(ALERTS)', eval_time: 25m}
    alert_rule_test:
      - alertname: PembaAlarm
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, cause: damaged_file}
            exp_annotations:
              summary: Node n1 has the alarm damaged_file. "pemba cluster status" prints what it has found.
              runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#alarms
          - exp_labels: {severity: warning, instance: n1, cause: slow_disk}
            exp_annotations:
              summary: Node n1 has the alarm slow_disk. "pemba cluster status" prints what it has found.
              runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#alarms

  - name: a node with a database has its own alerts, and none about its full memory
    interval: 15s
    input_series:
      - {series: 'pemba_database_available{instance="n1"}', values: 1x80 0x80}
      - {series: 'pemba_database_evictions_total{instance="n1"}', values: 0+1x60 60+100x100}
      - {series: 'pemba_memory_used_bytes{instance="n1"}', values: 7e9x160}
      - {series: 'pemba_memory_limit_bytes{instance="n1"}', values: 1e10x160}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 14m}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 39m
        exp_samples:
          - {labels: '{alertname="PembaNoDatabase"}', value: 1}
          - {labels: '{alertname="PembaEvictsOften"}', value: 1}

  - name: the alert about a short audit trail names the tenant
    interval: 15s
    input_series:
      - {series: 'pemba_audit_shortfall_seconds{instance="n1",log="changes",tenant="shop",caller="sync"}', values: 90000x60}
    alert_rule_test:
      - alertname: PembaAuditIncomplete
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, problem: is too short, instance: n1, log: changes, tenant: shop, caller: sync}
            exp_annotations:
              summary: The audit trail of node n1 is too short. Tenant shop writes most of the log changes, as sync.
              runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#the-audit-trail-is-incomplete

  - name: a sync with a takeover, a short delay and old drift raises no alert
    interval: 15s
    input_series:
      - {series: 'up{job="pemba-sync",instance="f1"}', values: 1x20 0x4 1x200}
      - {series: 'pemba_sync_state{job="pemba-sync",instance="f1",sync="shop",state="leading"}', values: 1x20 stale _x4 0x200}
      - {series: 'pemba_sync_state{job="pemba-sync",instance="f2",sync="shop",state="leading"}', values: 0x22 1x200}
      - {series: 'pemba_sync_state{job="pemba-sync",instance="f2",sync="shop",state="standby"}', values: 1x22 0x200}
      - {series: 'pemba_sync_age_seconds{job="pemba",instance="n1",tenant="t",sync="shop"}', values: 5x20 20 35 50 65 5x200}
      - {series: 'pemba_sync_age_seconds{job="pemba",instance="cut-off",tenant="t",sync="shop"}', values: 5+15x200}
      - {series: 'pemba_sync_faults{job="pemba",instance="n1",tenant="t",sync="shop"}', values: 0x22 1x2 0x200}
      - {series: 'pemba_sync_drift_tuples_total{job="pemba-sync",instance="f2",sync="shop"}', values: 7x200}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m45s}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6m30s}
      - {expr: 'ALERTS', eval_time: 30m}

  - name: syncs that are late, have faults, find drift, or have followers that do not work
    interval: 15s
    input_series:
      - {series: 'pemba_sync_age_seconds{job="pemba",instance="n1",tenant="t",sync="gone"}', values: 0+15x200}
      - {series: 'pemba_sync_age_seconds{job="pemba",instance="n2",tenant="t",sync="gone"}', values: 0+15x200}
      - {series: 'pemba_sync_age_seconds{job="pemba",instance="n1",tenant="t",sync="shop"}', values: 5x200}
      - {series: 'pemba_sync_faults{job="pemba",instance="n1",tenant="t",sync="shop"}', values: 1x200}
      - {series: 'pemba_sync_drift_tuples_total{job="pemba-sync",instance="f1",sync="shop"}', values: 0x10 1x200}
      - {series: 'pemba_sync_state{job="pemba-sync-eu",instance="f4",sync="shop",state="failing"}', values: 1x200}
      - {series: 'up{job="pemba-sync-new",instance="f5"}', values: 0x200}
    promql_expr_test:
      - expr: 'count by (job, problem) (ALERTS{alertstate="firing",alertname="PembaSyncNeedsAttention"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{job="pemba",problem="has faults"}', value: 1}
          - {labels: '{job="pemba-sync",problem="has found drift"}', value: 1}
          - {labels: '{job="pemba-sync-eu",problem="has a follower that does not work"}', value: 1}
          - {labels: '{job="pemba-sync-new",problem="has a follower that does not work"}', value: 1}
    alert_rule_test:
      - alertname: PembaSyncBehind
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: pemba, tenant: t, sync: gone}
            exp_annotations:
              summary: The sync gone of tenant t is late, so revocations may not reach pemba.
              runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-sync-is-behind
