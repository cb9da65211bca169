package server

import (
	"context"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/internal/telemetry"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/pglog"
	"github.com/pemba-authz/pemba/server/edge"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/store/backup"
)

// metricSources refers to the parts of a running node that the metrics describe. Each scrape reads their
// counters directly.
type metricSources struct {
	server        *Server
	node          backend
	problemFinder *problemFinder
	guard         *guard.Server
	service       *authz.Service
	checker       *check.Checker
	iamLayer      *iamLayer
	heap          *heapWatch
}

// collect reads all counters.
func (m *metricSources) collect(out chan<- prometheus.Metric) {
	writer := metricWriter{out}
	if m.guard.Meter != nil {
		writer.requests(m.guard.Meter.Stats())
	}

	budgets := m.service.Budgets()
	if queue := m.node.QueueBudget(); queue != nil {
		budgets = append(budgets, queue)
	}
	writer.limits(m.guard, budgets)
	writer.heap(m.heap)

	writer.counter("pemba_requests_with_ignored_fields_total", "JSON requests to the SpiceDB and OpenFGA APIs in which unknown fields were ignored.",
		m.guard.RequestsWithIgnoredFields())
	writer.load(m.service.Scheduler().Load())
	writer.decisions(m.service.Checks(), m.server.decisions.Dropped())
	if dropped := m.server.config.Telemetry.DroppedLogLines; dropped != nil {
		writer.counter("pemba_log_dropped_total", "Log lines dropped because standard error was too slow or could not be written.", dropped())
	}

	writer.replicas(m.service.Replicas())
	writer.foreignTokens(m.service.ForeignTokens())
	writer.node(m.node.Health(), m.service.Serving(), m.server.config.Version)
	writer.problems(m.problemFinder.problems(context.Background(), m.node.Nodes(context.Background())))
	m.node.collect(writer)

	writer.audit(m.node.AuditShortfalls())
	writer.syncs(m.service.OldestSyncs(context.Background()))
	writer.store(m.node.Stats())
	writer.cache(m.checker.Stats())
	if text := m.node.BackupRecord(); text != nil {
		writer.backups(backup.ParseState(text))
	}

	m.iamLayer.credentials.tokens.Collect(out)
	m.iamLayer.credentials.authentications.Collect(out)

	if m.server.tls != nil {
		writer.certificates("client", m.server.tls.current().certificates)
		writer.reloadFailed("client_tls", m.server.tls.failed.Load())
	}
	if m.server.nodeTLS != nil {
		writer.certificates("node", m.server.nodeTLS.current().certificates)
		writer.reloadFailed("node_tls", m.server.nodeTLS.failed.Load())
	}
	if certificates := m.server.followCertificates.Load(); certificates != nil {
		writer.certificates("follow", certificates)
	}

	if m.server.callers != nil {
		writer.keys(m.server.callers.table.current())
		writer.reloadFailed("keys", m.server.callers.table.failed.Load())
	}
}

// A metricWriter turns counters into Prometheus metrics and sends them to the channel of one scrape.
type metricWriter struct{ out chan<- prometheus.Metric }

// send sends one sample. The labels are given as alternating names and values.
func (w metricWriter) send(kind prometheus.ValueType, name, help string, value float64, labels ...string) {
	names, values := unzip(labels)
	w.out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, names, nil), kind, value, values...)
}

func (w metricWriter) gauge(name, help string, value float64, labels ...string) {
	w.send(prometheus.GaugeValue, name, help, value, labels...)
}

func (w metricWriter) counter(name, help string, value uint64, labels ...string) {
	w.send(prometheus.CounterValue, name, help, float64(value), labels...)
}

// timeCounter sends a counter of seconds.
func (w metricWriter) timeCounter(name, help string, value time.Duration, labels ...string) {
	w.send(prometheus.CounterValue, name, help, value.Seconds(), labels...)
}

// unzip splits a list of alternating label names and values.
func unzip(labels []string) (names, values []string) {
	for i := 0; i < len(labels); i += 2 {
		names = append(names, labels[i])
		values = append(values, labels[i+1])
	}
	return names, values
}

// requests sends the counters and the latency histogram of each method.
func (w metricWriter) requests(methods []telemetry.MethodStats) {
	bounds := telemetry.Bounds()
	for _, m := range methods {
		service, method := m.Service, m.Method
		w.gauge("pemba_requests_in_flight", "Requests in progress.", float64(m.InFlight), "service", service, "method", method)
		for code, n := range m.Codes {
			if n > 0 {
				w.counter("pemba_requests_total", "Completed requests, by gRPC code.", n,
					"service", service, "method", method, "code", codes.Code(code).String())
			}
		}
		cumulative := make(map[float64]uint64, len(bounds))
		sum := uint64(0)
		for i, bound := range bounds {
			sum += m.Latency.Counts[i]
			cumulative[bound] = sum
		}
		desc := prometheus.NewDesc("pemba_request_duration_seconds",
			"Server-side request latency; for streams, until they end.", []string{"service", "method"}, nil)
		w.out <- prometheus.MustNewConstHistogram(desc, m.Latency.Count(), m.Latency.Sum, cumulative, service, method)
	}
}

// limits reports how much of each budget is in use, and how many requests each limit has rejected. It covers
// the guard's budgets and the additional budgets passed in.
func (w metricWriter) limits(g *guard.Server, others []*work.Budget) {
	all := g.Usage()
	for _, b := range others {
		all = append(all, guard.UsageOf(guard.ClientPool, b))
	}
	for _, u := range all {
		w.gauge("pemba_limit_usage", "Budget usage by all owners in a pool.", float64(u.Used), "limit", u.Limit, "pool", u.Pool)
		w.gauge("pemba_limit_max", "The size of a budget; each owner gets a share of it.", float64(u.Max), "limit", u.Limit, "pool", u.Pool)
		if u.Pool == guard.ClientPool {
			w.gauge("pemba_limit_top_usage", "Usage by a budget's top consumer.", float64(u.Most),
				"limit", u.Limit, "owner", ownerLabel(u.Largest), "caller", u.Largest.Caller)
		}
	}
	for r, n := range g.Rejections() {
		w.counter("pemba_limit_rejections_total", "Requests and connections rejected or terminated by a limit, by error reason and budget.", n,
			"limit", r.Budget, "reason", string(r.Reason))
	}
}

func (w metricWriter) heap(h *heapWatch) {
	w.gauge("pemba_heap_live_bytes", "Heap that survived the last garbage collection; near the memory limit, the node terminates reads and watches.",
		float64(h.live()))
	w.counter("pemba_heap_terminated_streams_total", "Reads, watches and backups terminated because the heap was almost full.", h.endedReaders.Load())
}

func (w metricWriter) load(l work.Load) {
	w.gauge("pemba_expensive_requests_waiting", "Expensive requests that are waiting for a slot.", float64(l.Waiting))
	w.counter("pemba_expensive_requests_rejected_total", "Expensive requests that were rejected with OVERLOADED.", l.Rejected)
	const help = "CPU time charged to a tenant, an organization or a caller that has used at least one second."
	w.timeCounter("pemba_charged_cpu_seconds_total", "Total CPU time charged to all owners.", l.Charged)
	// The server's own work is always listed, so that the metric exists from the start.
	owners := map[work.Owner]time.Duration{{}: 0}
	maps.Copy(owners, l.ChargedTo)
	for owner, charged := range owners {
		w.timeCounter("pemba_owner_cpu_seconds_total", help, charged, "owner", ownerLabel(owner), "caller", owner.Caller)
	}
}

// ownerLabel returns "server", or the kind and name of o, such as "tenant:shop".
func ownerLabel(o work.Owner) string {
	if o == (work.Owner{}) {
		return "server"
	}
	return o.Kind + ":" + o.Name
}

func (w metricWriter) decisions(checks map[string]uint64, dropped uint64) {
	for decision, n := range checks {
		w.counter("pemba_checks_total", "Checks, including those in batches and streams, by decision.", n, "decision", decision)
	}
	w.counter("pemba_decision_log_dropped_total",
		"Decision log lines dropped because the log was too slow or could not be written, or a tenant exceeded its share.", dropped)
}

func (w metricWriter) replicas(n int, lag time.Duration) {
	w.gauge("pemba_replicas_connected", "Connected replicas and edges; an edge counts once for each tenant.", float64(n))
	w.gauge("pemba_replicas_max_lag_seconds", "Time since the slowest replica was last caught up; about one second when idle.", lag.Seconds())
}

func (w metricWriter) foreignTokens(rejected, latest uint64) {
	const name, help = "pemba_foreign_consistency_tokens_total", "at_least requests whose token is from a lost write, another cluster or SpiceDB, by result."
	w.counter(name, help, rejected, "result", "error")
	w.counter(name, help, latest, "result", "latest")
}

// node sends the state of the node and of its memory.
func (w metricWriter) node(health commitlog.Health, isServing bool, version string) {
	w.gauge("pemba_info", "Information about the node; always 1.", 1, "node_id", health.NodeID, "cluster_id", health.ClusterID, "version", version)
	w.gauge("pemba_ready", "1 if the node can serve requests.", boolValue(isServing))
	w.gauge("pemba_audit_gaps", "Gaps in the node's audit trail.", float64(health.AuditGaps))
	w.gauge("pemba_memory_used_bytes", "Memory that counts toward the limit.", float64(health.Memory.Used))
	w.gauge("pemba_memory_limit_bytes", "The node's memory limit.", float64(health.Memory.Limit))
	for _, kind := range commitlog.AlarmKinds() {
		w.counter("pemba_alarms_raised_total", "Alarms raised, including those that cleared between scrapes.",
			health.AlarmsRaised[kind.Cause], "cause", string(kind.Cause))
	}
}

var raftStates = []string{"leader", "follower", "candidate", "shutdown"}

// raft sends the state of the node's Raft instance and of its disk.
func (w metricWriter) raft(s cluster.Status) {
	for _, state := range raftStates {
		w.gauge("pemba_raft_state", "1 for the node's current Raft state.", boolValue(strings.EqualFold(s.State, state)), "state", state)
	}
	voters := cluster.CountVoters(s)
	const members = "Members of the cluster, as the node sees it."
	w.gauge("pemba_raft_members", members, float64(voters), "voter", "true")
	w.gauge("pemba_raft_members", members, float64(len(s.Members)-voters), "voter", "false")
	for _, m := range s.Members {
		if m.Voter {
			w.gauge("pemba_raft_voter_info", "1 for each voter, as the node sees it. The Helm chart's hook reads it.", 1, "node_id", m.ID)
		}
	}
	w.gauge("pemba_raft_term", "Raft term.", float64(s.Term))
	w.gauge("pemba_raft_commit_index", "Highest log index known to be committed.", float64(s.CommitIndex))
	w.gauge("pemba_raft_last_log_index", "Highest index in the log.", float64(s.LastLogIndex))
	w.gauge("pemba_raft_unapplied_entries", "Committed log entries that the node has not applied yet; a few of them carry no write.",
		float64(s.CommitIndex-min(s.Applied, s.CommitIndex)))
	w.gauge("pemba_raft_last_contact_age_seconds", "Time since the last contact with the leader; on the leader, with a majority.", s.LastContact.Seconds())
	w.gauge("pemba_raft_snapshot_index", "Log index of the newest snapshot; 0 = none.", float64(s.SnapshotIndex))
	w.gauge("pemba_raft_log_bytes", "Size of the log since the newest snapshot.", float64(s.LogBytes))
	if s.DiskFree >= 0 {
		w.gauge("pemba_disk_free_bytes", "Free space on the data directory's disk.", float64(s.DiskFree))
	}
	w.gauge("pemba_store_applied_revision", "Newest readable revision.", float64(s.Applied))
	w.gauge("pemba_store_oldest_revision", "Oldest readable revision.", float64(s.Horizon))
}

// database sends the metrics that only a node with a database has.
func (w metricWriter) database(a pglog.Activity) {
	w.gauge("pemba_database_available", "1 if the database has confirmed a commit of the node within the last two seconds.", boolValue(a.IsAvailable))
	w.gauge("pemba_database_last_commit_age_seconds", "Time since the last commit that the database has confirmed.", a.LastCommit.Seconds())
	w.gauge("pemba_database_loaded_tenants", "Tenants in the node's memory, excluding reserved ones.", float64(a.Loaded))
	w.counter("pemba_database_tenant_loads_total", "Attempts to load a tenant that was not in memory.", a.Loads)
	w.counter("pemba_database_tenant_reloads_total", "Attempts to reload a tenant because it was replaced, or entries were trimmed or lost.", a.Reloads)
	w.counter("pemba_database_tenant_evictions_total", "Tenants evicted to free memory for others.", a.Evictions)
	w.counter("pemba_database_revision_checks_total", "Commits that have confirmed the newest revisions of tenants.", a.Rounds)
	w.counter("pemba_database_appends_total", "Entries with writes that the node has appended; several writes can share one.", a.Appends)
	w.counter("pemba_database_statement_failures_total", "Statements that have failed, or whose outcome is unknown.", a.Failures)
}

// edge sends the metrics that only an edge has.
func (w metricWriter) edge(tenants []edge.TenantStatus, maxStaleness time.Duration) {
	for _, t := range tenants {
		w.gauge("pemba_edge_tenant_ready", "1 if the edge has a copy of the tenant that is recent enough to answer.",
			boolValue(t.HasCopy && t.Age <= maxStaleness), "tenant", t.Name)
		w.counter("pemba_edge_tenant_loads_total", "Tenant snapshots loaded by the edge.", t.Loads, "tenant", t.Name)
		if t.HasCopy {
			w.gauge("pemba_edge_tenant_staleness_seconds", "Upper bound on the staleness of the edge's copy; about one second while the cluster is reachable.",
				t.Age.Seconds(), "tenant", t.Name)
		}
	}
}

// problems sends the value 1 for each current problem, and 0 for every other possible cause. The zeros let an
// alert rule distinguish a healthy cluster from a missing metric.
func (w metricWriter) problems(list []commitlog.Problem) {
	values := map[commitlog.Problem]float64{}
	isActive := map[commitlog.Cause]bool{}
	for _, p := range list {
		// Problems that differ only in their text share a series.
		p.Detail = ""
		values[p] = 1
		isActive[p.Cause] = true
	}
	for _, kind := range commitlog.Kinds() {
		if !isActive[kind.Cause] {
			values[commitlog.Problem{Kind: kind}] = 0
		}
	}
	for p, value := range values {
		w.gauge("pemba_problem", `1 for each problem that "pemba cluster status" lists, including those on other nodes; the runbook has an entry for each cause.`,
			value, "cause", string(p.Cause), "severity", string(p.Severity), "node_id", p.Node, "tenant", p.Tenant)
	}
}

func (w metricWriter) audit(shortfalls map[string]audit.Shortfall) {
	for log, s := range shortfalls {
		w.gauge("pemba_audit_retention_shortfall_seconds",
			"How far an audit log's retention falls short of --audit-retention because of its size, and who writes most of it.",
			s.Missing.Seconds(), "log", log, "tenant", s.Tenant, "caller", s.Caller)
	}
}

func (w metricWriter) syncs(oldest []authz.TenantSync) {
	for _, s := range oldest {
		w.gauge("pemba_sync_age_seconds", "Sync lag: the maximum age of database changes that the node is missing; only for the 100 syncs furthest behind.",
			s.Age.Seconds(), "tenant", s.Tenant, "sync", s.Name)
		w.gauge("pemba_sync_faults", `Faults of a sync, which "pemba sync list" shows.`, float64(len(s.Faults)), "tenant", s.Tenant, "sync", s.Name)
	}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func (w metricWriter) store(s store.Stats) {
	w.gauge("pemba_store_tenants", "Tenants.", float64(s.Tenants))
	w.gauge("pemba_store_tuples", "Tuples at the newest revision.", float64(s.Tuples))
	w.gauge("pemba_store_tuple_versions", "Tuple versions in memory.", float64(s.Versions))
	w.gauge("pemba_store_max_tenant_usage_ratio",
		"Tuple versions of the fullest tenant as a fraction of its limit; at 1 or above, it accepts only writes that delete tuples.",
		s.Fullest.Share, "tenant", s.Fullest.Tenant)
	w.gauge("pemba_store_objects", "Interned objects and subjects.", float64(s.Objects))
	w.gauge("pemba_store_record_versions", "Record versions in memory.", float64(s.Records))
	w.gauge("pemba_store_request_ids", "Request IDs whose outcome is stored.", float64(s.Requests))
	w.gauge("pemba_store_retained_changes", "Changes stored for watches.", float64(s.Changes))
}

func (w metricWriter) cache(s check.Stats) {
	const lookupsHelp = "Cache lookups for expensive checks and subchecks, by result. Cheap checks bypass the cache."
	w.counter("pemba_cache_lookups_total", lookupsHelp, s.Hits, "result", "hit")
	w.counter("pemba_cache_lookups_total", lookupsHelp, s.Misses, "result", "miss")
	w.counter("pemba_cache_lookups_total", lookupsHelp, s.Stale, "result", "stale")
	w.counter("pemba_cache_coalesced_checks_total", "Checks that waited for an equal check in progress, and used its result.", s.Coalesced)
	w.counter("pemba_cache_saved_work_total", "Estimated evaluation steps and reads that cache hits and coalescing have saved.", s.Saved)
	w.counter("pemba_cache_inserts_total", "Results added to the cache.", s.Sets)
	w.counter("pemba_cache_dropped_inserts_total", "Results that the cache dropped because it was busy.", s.Rejected)
	w.counter("pemba_evaluations_total", "Checks evaluated by a graph walk, which may use cached subchecks.", s.Walks)
	w.counter("pemba_evaluation_steps_total", "Steps taken to evaluate checks.", s.Steps)
	w.counter("pemba_evaluation_reads_total", "Tuple reads made to evaluate checks.", s.Reads)
}

func (w metricWriter) reloadFailed(files string, failed bool) {
	w.gauge("pemba_reload_failed", "1 while the keys file or the TLS files of a port cannot be loaded completely.", boolValue(failed), "files", files)
}

func (w metricWriter) certificates(port string, set *certificateSet) {
	expires, caExpires := set.expiries()
	if !expires.IsZero() {
		w.gauge("pemba_tls_certificate_expiry_timestamp_seconds", "Expiry of a port's certificate, as Unix time.", float64(expires.Unix()), "port", port)
	}
	if !caExpires.IsZero() {
		w.gauge("pemba_tls_ca_expiry_timestamp_seconds", "Earliest expiry of the CAs that a port trusts or sends in its chain, as Unix time.",
			float64(caExpires.Unix()), "port", port)
	}
}

// keys sends the expiry of each line of the keys file, and the last use of each key.
func (w metricWriter) keys(t *callerTable) {
	// Two lines can have the same label, and a duplicate series would fail the scrape.
	seen := map[string]bool{}
	for _, l := range t.lines {
		key := strings.ToValidUTF8(l.label(), "?")
		if l.isRejected || seen[key] {
			continue
		}
		seen[key] = true
		if l.privileges != nil && !l.privileges.Expires.IsZero() {
			w.gauge("pemba_key_expiry_timestamp_seconds", "Expiry of an entry in the keys file, as Unix time.", float64(l.privileges.Expires.Unix()), "key", key)
		}
		if l.kind == guard.CredentialKey {
			w.gauge("pemba_key_last_use_timestamp_seconds", "When a client last sent a key to this node, as Unix time; 0 = not since the node started.",
				float64(l.lastUse.Load()), "key", key)
		}
	}
}

// backups sends the metrics of the cluster's scheduled backups, whichever node made them.
func (w metricWriter) backups(s backup.State) {
	w.gauge("pemba_backup_failed", "1 if the last scheduled backup of the cluster failed, including while it is being retried.", boolValue(s.IsFailing()))
	if s.Archive != "" {
		w.gauge("pemba_backup_last_success_timestamp_seconds", "Time of the data in the newest verified backup, as Unix time.", float64(s.Time.Unix()))
		w.gauge("pemba_backup_size_bytes", "Size of the last successful scheduled backup.", float64(s.Size))
	}
}

// maxCountedKeys limits the number of service account keys that get their own time series. Any additional
// keys are counted as "other".
const maxCountedKeys = 1000

// credentialMetrics counts the uses of IAM credentials. It is safe for concurrent use.
type credentialMetrics struct {
	tokens, authentications *prometheus.CounterVec
	// byKey is IAMConfig.MetricsByKey.
	byKey bool

	mu sync.Mutex
	// keys is the set of service account key IDs that have their own time series. It is guarded by mu.
	keys map[string]bool
}

func newCredentialMetrics(byKey bool) *credentialMetrics {
	labels := []string{"credential", "code"}
	if byKey {
		labels = append(labels, "service_account_id", "key_id")
	}
	return &credentialMetrics{
		tokens: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "pemba_iam_token_requests_total",
			Help: "Requests for IAM tokens, by credential and gRPC code.",
		}, labels),
		authentications: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "pemba_iam_authentications_total",
			Help: "Authenticated and rejected requests, by credential and gRPC code; an IAM token counts as the credential that it was created with.",
		}, labels),
		byKey: byKey,
		keys:  map[string]bool{},
	}
}

func (m *credentialMetrics) count(use iam.CredentialUse) {
	counters := m.authentications
	if use.Event == iam.TokenCreated {
		counters = m.tokens
	}
	code := guard.GRPCCode(use.Code).String()
	switch {
	case !m.byKey:
		counters.WithLabelValues(use.Credential, code).Inc()
	case use.KeyID == "" || m.admit(use.KeyID):
		counters.WithLabelValues(use.Credential, code, use.AccountID, use.KeyID).Inc()
	default:
		counters.WithLabelValues(use.Credential, code, "other", "other").Inc()
	}
}

// admit reports whether a key ID may have its own time series. The first maxCountedKeys distinct IDs are
// admitted.
func (m *credentialMetrics) admit(key string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.keys) < maxCountedKeys {
		m.keys[key] = true
	}
	return m.keys[key]
}
