# Alert rules for pemba. They expect the scrape job to be named "pemba", and the jobs of
# "pemba sync follow" to have names that begin with "pemba-sync".
# Each runbook_url leads to what users notice, the causes and the commands that help.
groups:
  - name: pemba
    rules:
      - alert: PembaNoLeader
        expr: sum(pemba_raft_state{state="leader"}) < 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader and accepts no writes.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#no-leader
      - alert: PembaNodeNotReady
        expr: pemba_ready == 0 or up{job="pemba"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} does not answer requests.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-node-is-not-ready
      - alert: PembaLags
        expr: pemba_raft_last_contact_seconds > 5 or pemba_raft_lag_entries > 10000
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has old data.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-node-lags
      - alert: PembaElections
        expr: max(delta(pemba_raft_term[10m])) > 3
        labels: {severity: warning}
        annotations:
          summary: The leader changes again and again.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#repeated-elections
      - alert: PembaDiskLow
        expr: pemba_disk_free_bytes < 2e9
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} has {{ $value | humanize1024 }}B of free disk space.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#the-disk-is-almost-full
      - alert: PembaSnapshotsDoNotFinish
        expr: pemba_raft_log_bytes > 256e6
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The log of node {{ $labels.instance }} grows, because it writes no snapshots.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#the-disk-is-almost-full
      # A node that uses a database evicts tenants instead of refusing data.
      - alert: PembaMemoryLow
        expr: pemba_memory_used_bytes > 0.5 * pemba_memory_limit_bytes unless pemba_database_available
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses more than half of its memory. At 65 %, the cluster accepts no new data.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#the-memory-is-almost-full
      - alert: PembaStoreFull
        expr: max(pemba_memory_used_bytes / pemba_memory_limit_bytes unless pemba_database_available) > 0.65
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster accepts no new data, because a node has too little memory.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#the-memory-is-almost-full
      - alert: PembaTenantFull
        expr: max by (tenant) (pemba_store_fullest_tenant_ratio) > 0.8
        labels: {severity: warning}
        annotations:
          summary: Tenant {{ $labels.tenant }} approaches the limit of a tenant.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#the-memory-is-almost-full
      - alert: PembaErrors
        expr: sum by (instance, code) (rate(pemba_requests_total{code=~"Unavailable|ResourceExhausted|Unknown|Internal"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} answers {{ $value | humanize }} requests a second with {{ $labels.code }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#requests-fail
      - alert: PembaOverloaded
        expr: sum by (instance) (rate(pemba_expensive_questions_refused_total[5m])) > 0 or pemba_expensive_questions_waiting > 100
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} gets more expensive questions than it can answer.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#checks-are-slow
      - alert: PembaSlowChecks
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(pemba_request_duration_seconds_bucket{method="Check"}[5m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One in a hundred checks on node {{ $labels.instance }} takes more than 50 ms.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#checks-are-slow
      - alert: PembaCertificateExpires
        expr: pemba_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: The certificate of the {{ $labels.port }} port of node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-certificate-expires
      - alert: PembaAuthorityExpires
        expr: pemba_tls_authority_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: A certificate authority of the {{ $labels.port }} port of node {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-certificate-authority-expires
      - alert: PembaKeyExpires
        expr: min by (key) (pemba_key_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: The key {{ $labels.key }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-key-expires
      - alert: PembaReloadFailed
        expr: pemba_reload_failed == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} cannot load its files ({{ $labels.files }}) and would not start again.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-reload-fails
      - alert: PembaAuditGap
        expr: delta(pemba_audit_gaps[6h]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Changes are missing in the audit trail of node {{ $labels.instance }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#the-audit-trail-has-a-gap
      - alert: PembaAuditTrailShort
        expr: pemba_audit_shortfall_seconds > 0
        labels: {severity: warning}
        annotations:
          summary: The audit trail ({{ $labels.log }}) of node {{ $labels.instance }} is {{ $value | humanizeDuration }} too short. Tenant {{ $labels.tenant }} writes most, as {{ $labels.caller }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#the-audit-trail-is-too-short
      - alert: PembaDecisionsDropped
        expr: increase(pemba_decision_log_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The decision log of node {{ $labels.instance }} drops lines.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#the-decision-log-drops-lines
      - alert: PembaBackupFailed
        expr: max(pemba_backup_failed) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last scheduled backup failed.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#backups-fail
      - alert: PembaBackupOld
        expr: time() - max(pemba_backup_last_success_timestamp_seconds) > 2 * 86400 # twice --backup-every
        labels: {severity: critical}
        annotations:
          summary: The newest backup is {{ $value | humanizeDuration }} old.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#backups-fail
  - name: pemba-database
    rules:
      - alert: PembaNoDatabase
        expr: pemba_database_available == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The database does not confirm the commits of node {{ $labels.instance }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#the-database-is-not-available
      - alert: PembaEvictsOften
        expr: rate(pemba_database_evictions_total[5m]) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} evicts {{ $value | humanize }} tenants a second.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#nodes-evict-tenants-all-the-time
  # One alert for each cause of an alarm. "pemba cluster status" prints what the node has found.
  - name: pemba-alarms
    rules:
      - alert: PembaClockWrong
        expr: pemba_alarm{cause="clock_wrong"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The clock of node {{ $labels.instance }} differs from the cluster's time.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-clock_wrong
      - alert: PembaTimeAhead
        expr: pemba_alarm{cause="time_ahead"} == 1
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} reports that the cluster's time has followed a wrong clock. Bans and grants may expire early.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-time_ahead
      - alert: PembaDamagedFile
        expr: pemba_alarm{cause="damaged_file"} == 1 or increase(pemba_alarms_raised_total{cause="damaged_file"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} has found damage in one of its files.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-damaged_file
      - alert: PembaSlowDisk
        expr: pemba_alarm{cause="slow_disk"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The disk of node {{ $labels.instance }} hangs or syncs far too slowly.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-slow_disk
      - alert: PembaDiskFull
        expr: pemba_alarm{cause="disk_full"} == 1
        labels: {severity: critical}
        annotations:
          summary: The free disk space of node {{ $labels.instance }} is below its reserve.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-disk_full
      - alert: PembaRolledBack
        expr: pemba_alarm{cause="rolled_back"} == 1 or increase(pemba_alarms_raised_total{cause="rolled_back"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has forgotten log entries that it had acknowledged.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-rolled_back
      - alert: PembaForeignNode
        expr: pemba_alarm{cause="foreign_node"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has found a node of another cluster at the address of a member.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-foreign_node
      - alert: PembaDiverged
        expr: pemba_alarm{cause="diverged"} == 1
        labels: {severity: critical}
        annotations:
          summary: The state of node {{ $labels.instance }} differs from that of the majority.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-diverged
      - alert: PembaNoAgreement
        expr: pemba_alarm{cause="no_agreement"} == 1
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} reports that the states of the nodes differ, and that no majority agrees.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-no_agreement
      - alert: PembaLostWrites
        expr: pemba_alarm{cause="lost_writes"} == 1
        labels: {severity: critical}
        annotations:
          summary: The database has lost acknowledged commits. Run "pemba database recover".
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-lost_writes
      - alert: PembaDamagedTenant
        expr: pemba_alarm{cause="damaged_tenant"} == 1
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} has closed a tenant, because it cannot read its data in the database.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#alarm-damaged_tenant
  - name: pemba-sync
    rules:
      # The range remembers a sync whose followers have all disappeared.
      - alert: PembaSyncNotFollowing
        expr: max by (job, sync) (max_over_time(pemba_sync_state[1d])) unless on (job, sync) pemba_sync_state{state="leading"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No follower of the sync {{ $labels.sync }} is active, so revocations do not reach pemba.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-sync-has-no-active-follower
      - alert: PembaSyncFollowerDown
        expr: up{job=~"pemba-sync.*"} == 0 or pemba_sync_state{state=~"starting|failing"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The follower {{ $labels.instance }} does not work, and cannot take over.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-sync-has-no-active-follower
      - alert: PembaSyncLags
        expr: max by (job, sync) (pemba_sync_lag_seconds) > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The sync {{ $labels.sync }} is {{ $value | humanizeDuration }} behind its database.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-sync-lags
      - alert: PembaSyncHoldsBack
        expr: max by (job, sync, reason) (pemba_sync_held) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The sync {{ $labels.sync }} holds back changes because of {{ $labels.reason }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-sync-holds-back-changes
      - alert: PembaSyncBadRows
        expr: max by (job, sync) (pemba_sync_bad_rows) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The sync {{ $labels.sync }} has {{ $value }} rows that cannot be tuples.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-sync-has-bad-rows
      - alert: PembaSyncDrift
        expr: sum by (job, sync) (increase(pemba_sync_drift_tuples_total[2h])) > 0
        labels: {severity: warning}
        annotations:
          summary: The sync {{ $labels.sync }} has found changes that no trigger had marked.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operations/runbook.md#a-sync-has-found-drift
