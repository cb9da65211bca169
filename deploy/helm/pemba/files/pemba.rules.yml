# Alert rules for pemba. They expect the scrape job to be named "pemba", and the jobs of
# "pemba sync follow" to have names that begin with "pemba-sync".
# Each runbook_url leads to what users notice, the causes and the commands that help.
# An alert with several conditions names the one that is met in its label "problem".
groups:
  - name: pemba
    rules:
      - alert: PembaNoLeader
        expr: sum(pemba_raft_state{state="leader"}) < 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader and accepts no writes.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#no-leader
      - alert: PembaNodeNotReady
        expr: pemba_ready == 0 or up{job="pemba"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} does not answer requests.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-node-is-not-ready
      - alert: PembaLags
        expr: pemba_raft_last_contact_seconds > 5 or pemba_raft_lag_entries > 10000
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has old data.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-node-lags
      - alert: PembaElections
        expr: max(delta(pemba_raft_term[10m])) > 3
        labels: {severity: warning}
        annotations:
          summary: The leader changes again and again.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#repeated-elections
      - alert: PembaAlarm
        expr: pemba_alarm == 1
        for: 1m
        labels: {severity: '{{ if match "slow_disk|foreign_node" $labels.cause }}warning{{ else }}critical{{ end }}'}
        annotations:
          summary: Node {{ $labels.instance }} has the alarm {{ $labels.cause }}. "pemba cluster status" prints what it has found.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#alarms
      - alert: PembaDiskLow
        expr: >-
          label_replace(pemba_disk_free_bytes < 2e9, "problem", "less than 2 GB is free", "", "")
          or label_replace(min_over_time(pemba_raft_log_bytes[10m]) > 256e6, "problem", "the log grows without a snapshot", "", "")
        labels: {severity: critical}
        annotations:
          summary: The disk of node {{ $labels.instance }} is filling, because {{ $labels.problem }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#the-disk-is-almost-full
      # A node that uses a database evicts tenants instead of refusing data.
      - alert: PembaMemoryLow
        expr: >-
          label_replace(pemba_memory_used_bytes > 0.5 * pemba_memory_limit_bytes unless pemba_database_available, "problem", "half of the memory", "", "")
          or label_replace(pemba_store_fullest_tenant_ratio > 0.8, "problem", "80 % of the limit of a tenant", "", "")
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: On node {{ $labels.instance }}, the data{{ with $labels.tenant }} of {{ . }}{{ end }} takes more than {{ $labels.problem }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#the-memory-is-almost-full
      - alert: PembaStoreFull
        expr: max(pemba_memory_used_bytes / pemba_memory_limit_bytes unless pemba_database_available) > 0.65
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster accepts no new data, because a node has too little memory.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#the-memory-is-almost-full
      - alert: PembaErrors
        expr: sum by (instance, code) (rate(pemba_requests_total{code=~"Unavailable|ResourceExhausted|Unknown|Internal"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} answers {{ $value | humanize }} requests a second with {{ $labels.code }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#requests-fail
      - alert: PembaSlowChecks
        expr: >-
          label_replace(histogram_quantile(0.99, sum by (instance, le) (rate(pemba_request_duration_seconds_bucket{method="Check"}[5m]))) > 0.05, "problem", "takes more than 50 ms for one check in a hundred", "", "")
          or label_replace(sum by (instance) (rate(pemba_expensive_questions_refused_total[5m])) > 0 or pemba_expensive_questions_waiting > 100, "problem", "gets too many expensive questions", "", "")
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} {{ $labels.problem }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#checks-are-slow
      - alert: PembaCredentialExpires
        expr: >-
          label_replace(pemba_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400, "problem", "certificate", "", "")
          or label_replace(pemba_tls_authority_expiry_timestamp_seconds - time() < 30 * 86400, "problem", "certificate authority", "", "")
          or label_replace(min by (key) (pemba_key_expiry_timestamp_seconds) - time() < 14 * 86400, "problem", "key", "", "")
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.problem }} {{ with $labels.key }}{{ . }}{{ else }}of the {{ $labels.port }} port of node {{ $labels.instance }}{{ end }}
            expires in {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-credential-expires
      - alert: PembaReloadFailed
        expr: pemba_reload_failed == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} cannot load its files ({{ $labels.files }}) and would not start again.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-reload-fails
      - alert: PembaAuditIncomplete
        expr: >-
          label_replace(delta(pemba_audit_gaps[6h]) > 0, "problem", "has a gap", "", "")
          or label_replace(pemba_audit_shortfall_seconds > 0, "problem", "is too short", "", "")
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The audit trail of node {{ $labels.instance }} {{ $labels.problem }}.
            {{- with $labels.tenant }} Tenant {{ . }} writes most of the log {{ $labels.log }}, as {{ $labels.caller }}.{{ end }}
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#the-audit-trail-is-incomplete
      - alert: PembaDecisionsDropped
        expr: increase(pemba_decision_log_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The decision log of node {{ $labels.instance }} drops lines.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#the-decision-log-drops-lines
      - alert: PembaBackupFailed
        expr: max(pemba_backup_failed) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last scheduled backup failed.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#backups-fail
      - alert: PembaBackupOld
        expr: time() - max(pemba_backup_last_success_timestamp_seconds) > 2 * 86400 # twice --backup-every
        labels: {severity: critical}
        annotations:
          summary: The newest backup is {{ $value | humanizeDuration }} old.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#backups-fail
  - name: pemba-database
    rules:
      - alert: PembaNoDatabase
        expr: pemba_database_available == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The database does not confirm the commits of node {{ $labels.instance }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#the-database-is-not-available
      - alert: PembaEvictsOften
        expr: rate(pemba_database_evictions_total[5m]) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} evicts {{ $value | humanize }} tenants a second.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#nodes-evict-tenants-all-the-time
  - name: pemba-sync
    rules:
      # The nodes know the age, so this also fires if no follower runs. A node that is cut off overstates it.
      - alert: PembaSyncBehind
        expr: min by (job, tenant, sync) (pemba_sync_age_seconds) > 60
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The sync {{ $labels.sync }} of tenant {{ $labels.tenant }} is late, so revocations may not reach pemba.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-sync-is-behind
      - alert: PembaSyncNeedsAttention
        expr: >-
          label_replace(up{job=~"pemba-sync.*"} == 0 or pemba_sync_state{state=~"starting|failing"} == 1, "problem", "has a follower that does not work", "", "")
          or label_replace(min by (job, tenant, sync) (pemba_sync_faults) > 0, "problem", "has faults", "", "")
          or label_replace(sum by (job, sync) (increase(pemba_sync_drift_tuples_total[2h])) > 0, "problem", "has found drift", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The sync {{ or $labels.sync $labels.job }} {{ $labels.problem }}{{ with $labels.instance }} ({{ . }}){{ end }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-sync-needs-attention
