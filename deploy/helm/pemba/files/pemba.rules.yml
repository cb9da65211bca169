# Alert rules for pemba. They expect the scrape job to be named "pemba", and the jobs of
# "pemba sync follow" to have names that begin with "pemba-sync".
# Each runbook_url links to the symptoms, causes and fixes.
# An alert with several conditions names the one that fired in its "cause" label.
groups:
  - name: pemba
    rules:
      # The nodes detect problems and assign their severity. Each node reports the whole cluster's problems.
      - alert: PembaCriticalProblem
        expr: max without (instance, pod) (pemba_problem{severity="critical",cause!~"voter_unreachable|two_voters|catching_up|keys_mismatch"}) == 1
        for: 30s
        annotations:
          summary: >-
            {{ with $labels.node_id }}Node {{ . }}{{ else }}The cluster{{ end }} has the problem {{ $labels.cause }}
            {{- with $labels.tenant }} in tenant {{ . }}{{ end }}. Run "pemba cluster status" for details.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#problems
      # These problems are normal for a while, as during a rolling restart. The alert keeps the severity of
      # the problem, so a new node that is still catching up is only a warning.
      # A voter counts as missing until it has caught up, so that a crash loop does not restart the five minutes.
      - alert: PembaPersistentProblem
        expr: >-
          max without (instance, pod) (pemba_problem{severity="warning"} or pemba_problem{cause=~"voter_unreachable|two_voters|catching_up|keys_mismatch"}
          or max_over_time(pemba_problem{cause="voter_unreachable"}[5m]) and ignoring (cause, instance, pod) pemba_problem{cause="catching_up"} == 1) == 1
        for: 5m
        annotations:
          summary: >-
            {{ with $labels.node_id }}Node {{ . }}{{ else }}The cluster{{ end }} has the problem {{ $labels.cause }}
            {{- with $labels.tenant }} in tenant {{ . }}{{ end }}. Run "pemba cluster status" for details.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#problems
      # The remaining rules cover what the nodes cannot detect themselves.
      - alert: PembaAllNodesDown
        expr: absent(up{job="pemba"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any pemba node.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-node-is-not-ready
      - alert: PembaNodeDown
        expr: up{job="pemba"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape node {{ $labels.instance }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-node-is-not-ready
      # A rolling restart takes up to one election for each voter.
      - alert: PembaFrequentElections
        expr: max(pemba_raft_term) - max(min_over_time(pemba_raft_term[10m])) > max(pemba_raft_members{voter="true"})
        labels: {severity: warning}
        annotations:
          summary: The cluster has frequent leader elections.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#repeated-elections
      - alert: PembaHighErrorRate
        expr: sum by (instance, code) (rate(pemba_requests_total{code=~"Unavailable|ResourceExhausted|Unknown|Internal"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is failing {{ $value | humanize }} requests per second with {{ $labels.code }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#requests-fail
      - alert: PembaSlowChecks
        expr: >-
          label_replace(histogram_quantile(0.99, sum by (instance, le) (rate(pemba_request_duration_seconds_bucket{service!="grpc.health.v1.Health",method=~"(StreamCheck/)?(Batch)?Check|(Bulk)?CheckPermission|CheckBulkPermissions|Evaluations?|(Batch)?Authorize"}[5m]))) > 0.05, "cause", "high_latency", "", "")
          or label_replace(sum by (instance) (rate(pemba_expensive_requests_rejected_total[5m])) > 0 or pemba_expensive_requests_waiting > 100, "cause", "expensive_requests", "", "")
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.instance }}
            {{ if eq $labels.cause "high_latency" }}has a p99 check latency above 50 ms{{ else }}is receiving too many expensive requests{{ end }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#checks-are-slow
      - alert: PembaAuditGap
        expr: delta(pemba_audit_gaps[6h]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The audit trail on node {{ $labels.instance }} has a new gap.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#the-audit-trail-is-incomplete
      - alert: PembaDecisionLogDroppingLines
        expr: increase(pemba_decision_log_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The decision log on node {{ $labels.instance }} is dropping lines.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#the-decision-log-drops-lines
  - name: pemba-database
    rules:
      - alert: PembaHighEvictionRate
        expr: rate(pemba_database_tenant_evictions_total[5m]) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is evicting {{ $value | humanize }} tenants per second.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#frequent-tenant-evictions
  - name: pemba-sync
    rules:
      - alert: PembaSyncUnhealthy
        expr: >-
          label_replace(up{job=~"pemba-sync.*"} == 0 or pemba_sync_follower_state{state=~"starting|failing"} == 1, "cause", "follower_unhealthy", "", "")
          or label_replace(sum by (job, sync) (increase(pemba_sync_follower_drift_tuples_total[2h])) > 0, "cause", "drift", "", "")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The sync {{ or $labels.sync $labels.job }}
            {{ if eq $labels.cause "drift" }}has detected drift{{ else }}has an unhealthy follower ({{ $labels.instance }}){{ end }}.
          runbook_url: https://github.com/pemba-authz/pemba/blob/main/docs/operate/runbook.md#a-sync-needs-attention
