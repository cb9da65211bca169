# Tests of the alert rules: make integration ONLY=alerts
rule_files: [pemba.rules.yml]
evaluation_interval: 15s
tests:
  - name: a healthy cluster raises no alert
    interval: 15s
    input_series:
      - {series: 'up{job="pemba",instance="n1"}', values: 1x200}
      - {series: 'pemba_ready{instance="n1"}', values: 1x200}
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

  - name: each alert fires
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
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="PembaAuditGap"}', value: 1}
          - {labels: '{alertname="PembaAuthorityExpires"}', value: 1}
          - {labels: '{alertname="PembaBackupFailed"}', value: 1}
          - {labels: '{alertname="PembaBackupOld"}', value: 1}
          - {labels: '{alertname="PembaCertificateExpires"}', value: 1}
          - {labels: '{alertname="PembaDecisionsDropped"}', value: 1}
          - {labels: '{alertname="PembaDiskLow"}', value: 1}
          - {labels: '{alertname="PembaElections"}', value: 1}
          - {labels: '{alertname="PembaErrors"}', value: 1}
          - {labels: '{alertname="PembaKeyExpires"}', value: 1}
          - {labels: '{alertname="PembaLags"}', value: 1}
          - {labels: '{alertname="PembaMemoryLow"}', value: 1}
          - {labels: '{alertname="PembaNoLeader"}', value: 1}
          - {labels: '{alertname="PembaNodeNotReady"}', value: 1}
          - {labels: '{alertname="PembaOverloaded"}', value: 1}
          - {labels: '{alertname="PembaReloadFailed"}', value: 1}
          - {labels: '{alertname="PembaSlowChecks"}', value: 1}
          - {labels: '{alertname="PembaSnapshotsDoNotFinish"}', value: 1}
          - {labels: '{alertname="PembaStoreFull"}', value: 1}
          - {labels: '{alertname="PembaTenantFull"}', value: 1}

  - name: each alarm fires its own alert, and only while it is active
    interval: 15s
    input_series:
      - {series: 'pemba_alarm{instance="n1",cause="clock_wrong"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="time_ahead"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="damaged_file"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="slow_disk"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="disk_full"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="rolled_back"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="foreign_node"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="diverged"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="no_agreement"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="lost_writes"}', values: 0x40 1x40 0x40}
      - {series: 'pemba_alarm{instance="n1",cause="damaged_tenant"}', values: 0x40 1x40 0x40}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 9m}
      - {expr: 'count(ALERTS)', eval_time: 25m}
      - expr: 'count by (alertname, cause) (ALERTS{alertstate="firing"})'
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="PembaClockWrong",cause="clock_wrong"}', value: 1}
          - {labels: '{alertname="PembaTimeAhead",cause="time_ahead"}', value: 1}
          - {labels: '{alertname="PembaDamagedFile",cause="damaged_file"}', value: 1}
          - {labels: '{alertname="PembaSlowDisk",cause="slow_disk"}', value: 1}
          - {labels: '{alertname="PembaDiskFull",cause="disk_full"}', value: 1}
          - {labels: '{alertname="PembaRolledBack",cause="rolled_back"}', value: 1}
          - {labels: '{alertname="PembaForeignNode",cause="foreign_node"}', value: 1}
          - {labels: '{alertname="PembaDiverged",cause="diverged"}', value: 1}
          - {labels: '{alertname="PembaNoAgreement",cause="no_agreement"}', value: 1}
          - {labels: '{alertname="PembaLostWrites",cause="lost_writes"}', value: 1}
          - {labels: '{alertname="PembaDamagedTenant",cause="damaged_tenant"}', value: 1}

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
      - {series: 'pemba_audit_shortfall_seconds{instance="n1",log="changes",tenant="shop",caller="sync"}', values: 90000x10}
    alert_rule_test:
      - alertname: PembaAuditTrailShort
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, log: changes, tenant: shop, caller: sync}
            exp_annotations:
              summary: The audit trail (changes) of node n1 is 1d 1h 0m 0s too short. Tenant shop writes most, as sync.
              runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#the-audit-trail-is-too-short

  - name: an alarm that ends between two scrapes fires its alert if it is about lost or damaged data
    interval: 15s
    input_series:
      - {series: 'pemba_alarms_raised_total{instance="n1",cause="damaged_file"}', values: 0x10 1x300}
      - {series: 'pemba_alarms_raised_total{instance="n1",cause="rolled_back"}', values: 0x10 1x300}
      - {series: 'pemba_alarms_raised_total{instance="n1",cause="slow_disk"}', values: 0x10 1x300}
    promql_expr_test:
      - {expr: 'count(ALERTS)', eval_time: 70m}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="PembaDamagedFile"}', value: 1}
          - {labels: '{alertname="PembaRolledBack"}', value: 1}

  - name: a sync with a takeover, a short delay and old drift raises no alert
    interval: 15s
    input_series:
      - {series: 'up{job="pemba-sync",instance="f1"}', values: 1x20 0x4 1x200}
      - {series: 'pemba_sync_state{job="pemba-sync",instance="f1",sync="shop",state="leading"}', values: 1x20 stale _x4 0x200}
      - {series: 'pemba_sync_state{job="pemba-sync",instance="f2",sync="shop",state="leading"}', values: 0x22 1x200}
      - {series: 'pemba_sync_state{job="pemba-sync",instance="f2",sync="shop",state="standby"}', values: 1x22 0x200}
      - {series: 'pemba_sync_lag_seconds{job="pemba-sync",instance="f2",sync="shop"}', values: 0x22 15 30 45 0x200}
      - {series: 'pemba_sync_held{job="pemba-sync",instance="f2",sync="shop",reason="bad_rows"}', values: 0x200}
      - {series: 'pemba_sync_bad_rows{job="pemba-sync",instance="f2",sync="shop"}', values: 0x200}
      - {series: 'pemba_sync_drift_tuples_total{job="pemba-sync",instance="f2",sync="shop"}', values: 7x200}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m45s}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 6m30s}
      - {expr: 'ALERTS', eval_time: 30m}

  - name: syncs without an active follower
    interval: 15s
    input_series:
      - {series: 'pemba_sync_state{job="pemba-sync",instance="f1",sync="shop",state="leading"}', values: 1x200}
      - {series: 'pemba_sync_state{job="pemba-sync",instance="f2",sync="gone",state="leading"}', values: 1x10 stale}
      - {series: 'pemba_sync_state{job="pemba-sync",instance="f3",sync="released",state="leading"}', values: 0x200}
      - {series: 'pemba_sync_state{job="pemba-sync",instance="f3",sync="released",state="released"}', values: 1x200}
      - {series: 'pemba_sync_state{job="pemba-sync-eu",instance="f4",sync="shop",state="failing"}', values: 1x200}
      - {series: 'up{job="pemba-sync-new",instance="f5"}', values: 0x200}
    promql_expr_test:
      - expr: 'count by (alertname, job, sync) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="PembaSyncNotFollowing",job="pemba-sync",sync="gone"}', value: 1}
          - {labels: '{alertname="PembaSyncNotFollowing",job="pemba-sync",sync="released"}', value: 1}
          - {labels: '{alertname="PembaSyncNotFollowing",job="pemba-sync-eu",sync="shop"}', value: 1}
          - {labels: '{alertname="PembaSyncFollowerDown",job="pemba-sync-eu",sync="shop"}', value: 1}
          - {labels: '{alertname="PembaSyncFollowerDown",job="pemba-sync-new"}', value: 1}

  - name: a sync that lags, holds back changes, has bad rows and finds drift
    interval: 15s
    input_series:
      - {series: 'pemba_sync_lag_seconds{job="pemba-sync",instance="f1",sync="shop"}', values: 0+15x200}
      - {series: 'pemba_sync_lag_seconds{job="pemba-sync",instance="f2",sync="shop"}', values: 0x200}
      - {series: 'pemba_sync_held{job="pemba-sync",instance="f1",sync="shop",reason="max_delete"}', values: 1x200}
      - {series: 'pemba_sync_held{job="pemba-sync",instance="f1",sync="shop",reason="bad_rows"}', values: 1x200}
      - {series: 'pemba_sync_held{job="pemba-sync",instance="f1",sync="shop",reason="setup"}', values: 0x200}
      - {series: 'pemba_sync_bad_rows{job="pemba-sync",instance="f1",sync="shop"}', values: 3x200}
      - {series: 'pemba_sync_drift_tuples_total{job="pemba-sync",instance="f1",sync="shop"}', values: 0x10 1x200}
    promql_expr_test:
      - expr: 'count by (alertname, reason) (ALERTS{alertstate="firing",sync="shop"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="PembaSyncLags"}', value: 1}
          - {labels: '{alertname="PembaSyncHoldsBack",reason="max_delete"}', value: 1}
          - {labels: '{alertname="PembaSyncHoldsBack",reason="bad_rows"}', value: 1}
          - {labels: '{alertname="PembaSyncBadRows"}', value: 1}
          - {labels: '{alertname="PembaSyncDrift"}', value: 1}
    alert_rule_test:
      - alertname: PembaSyncLags
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: pemba-sync, sync: shop}
            exp_annotations:
              summary: The sync shop is 10m 0s behind its database.
              runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-sync-lags
