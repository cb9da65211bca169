// Package authz implements the authorization service in domain terms. Every front
// door calls it. It chooses the view and the schema for a question, calls the
// checker, and validates writes before they are proposed. See DESIGN.md.
//
// This package is not part of the supported API and may change in any version.
package authz

import (
	"cmp"
	"context"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// Options configures a Service. The zero value of each field selects its default.
type Options struct {
	// Directory finds the log of each tenant. The default is the commitlog.SharedLog of the Node.
	Directory commitlog.Directory
	// Upstream is what confirms that the node's data is up to date. The default is commitlog.Leader.
	Upstream commitlog.Upstream
	// MaxStaleness is how long a node keeps answering at Any and AtLeast after its last contact with a
	// leader. The default is DefaultMaxStaleness. Reserved tenants and watches never use data older
	// than that default.
	MaxStaleness time.Duration
	// ReportAge tells the caller of a question how old the data behind the answer is. It returns
	// false if it cannot tell the caller. It is called only for data that is older than
	// DefaultMaxStaleness, and when LatestOrAny falls back. If it is nil, such questions are refused.
	ReportAge func(ctx context.Context, age time.Duration) bool
	// FallBackToAny makes Service.DefaultMode return LatestOrAny.
	FallBackToAny bool
	// ForeignTokensLatest changes AtLeast for tokens of lost writes and of other clusters. Instead of
	// failing, such requests are answered at Latest.
	ForeignTokensLatest bool
	// Limits bounds the work of one question. Zero fields have the defaults of package graph.
	Limits graph.Limits
	// SchemaCache limits the memory for compiled schemas, in bytes. The default is DefaultSchemaCache.
	SchemaCache int64
	// MaxSchemaMemory is the memory, in bytes, that compiling one schema may take. Larger schemas are refused
	// unless they are already stored. The default is DefaultMaxSchemaMemory.
	MaxSchemaMemory int64
	// QuestionMemory is the size of the budget for large checks and lists and for draft schemas, in bytes. An
	// owner's share must be able to reach MaxSchemaMemory. By default there is no limit.
	QuestionMemory int64
	// DefaultLimit is the limit, in bytes, of tenants and organizations for which operators have set none. The default is no limit.
	DefaultLimit int64
	// Now replaces the node's clock, for tests. It returns Unix nanoseconds.
	Now func() int64
	// MinReplicaVersion is the oldest version of pemba that a replica may have, such as v1.2.3. By
	// default every version is accepted.
	MinReplicaVersion string
	// Retries, if set, is a context whose end stops the retries of the service that Retrying returns.
	// During a shutdown, callers then learn of an unknown outcome before their connections close.
	Retries context.Context
	// StartSpan, if set, starts tracing spans.
	StartSpan StartSpan
	// DecisionLog, if set, gets a line for each check and list.
	DecisionLog *decisionlog.Log
	// Origin, if set, returns the caller and the trace ID of a request for the decision log.
	Origin func(ctx context.Context) (caller, traceID string)
	// CorrelationID, if set, returns the correlation ID of a request for the decision log and the audit trail.
	CorrelationID func(ctx context.Context) string
}

// DefaultMaxStaleness is the default of Options.MaxStaleness.
const DefaultMaxStaleness = 10 * time.Second

// DefaultSchemaCache is the default of Options.SchemaCache.
const DefaultSchemaCache = 256 << 20

// DefaultMaxSchemaMemory is the default of Options.MaxSchemaMemory.
const DefaultMaxSchemaMemory = 1 << 30

// A Service answers questions and accepts writes. It is safe for concurrent use.
type Service struct {
	*core
	// node is the log of the tenant that open has found. Before that, it is the node's own log.
	node commitlog.Source
	// opened is the name of that tenant. It stays empty if the tenant is in the log that the Service already had.
	opened string
	// openedIn is the history that the log had then. It is zero unless open has found another log.
	openedIn historyID
	// openErr says why open has found no log. tenantName returns it.
	openErr error
	// reservedName is the name of the reserved tenant that this Service may use. It is empty in the
	// Service that front doors call.
	reservedName string
	// retries is set in the result of Retrying.
	retries bool
}

// core is the state that a Service shares with the services derived from it, such as those of reserved
// tenants.
type core struct {
	cluster   Node
	checker   *check.Checker
	opts      Options
	scheduler *work.Scheduler
	graphs    graphs
	// creating has one place for each owner, and is held by the creations of tenants that Rights.MaxTenants limits.
	creating    work.Budget
	replicas    replicas
	foreign     foreignTokens
	pausedWalks pausedWalks
	checks      *checkCounts
	// compiling limits the memory of stored schemas on their way into graphs. It is not part of the scheduler's
	// Memory, because a request may need a stored schema while it holds a draft.
	compiling work.Budget
	// isReader reports that the service belongs to a Reader.
	isReader bool
	// issued caches recent tokens. See tokenOf.
	issued [64]atomic.Pointer[issuedToken]

	// newest is the view that Reader.Refresh has prepared, if any. Its Time is not set.
	newest atomic.Pointer[Evaluator]
	// changeReads limits the watches and replica feeds that read changes at the same time. See readChanges.
	changeReads work.Budget
	// largeWatches and auditReads enforce maxLargeWatches and maxAuditReads.
	largeWatches, auditReads work.Budget

	// reservedMu guards reserved, which maps names to the reserved tenants that are open.
	reservedMu sync.RWMutex
	reserved   map[string]*ReservedTenant
}

// New returns a service for an open node. The caller must close node and checker after the last call
// of the service has returned.
func New(node Node, checker *check.Checker, opts Options) *Service {
	if opts.Directory == nil {
		opts.Directory = commitlog.SharedLog(node)
	}
	s := &Service{core: newCore(checker, opts), node: opts.Directory.Peek(store.SystemTenant)}
	s.cluster = node
	return s
}

func newCore(checker *check.Checker, opts Options) *core {
	opts.Upstream = cmp.Or(opts.Upstream, commitlog.Leader)
	opts.MaxStaleness = cmp.Or(opts.MaxStaleness, DefaultMaxStaleness)
	opts.SchemaCache = cmp.Or(opts.SchemaCache, DefaultSchemaCache)
	opts.MaxSchemaMemory = cmp.Or(opts.MaxSchemaMemory, DefaultMaxSchemaMemory)
	c := &core{
		checker:      checker,
		creating:     work.Budget{Limit: 1},
		opts:         opts,
		checks:       new(checkCounts),
		scheduler:    work.NewScheduler(runtime.GOMAXPROCS(0)),
		graphs:       graphs{maxBytes: opts.SchemaCache, texts: map[textKey]*schemaText{}},
		compiling:    work.Budget{Name: "compilation_memory", Size: CompilationMemory(opts.MaxSchemaMemory)},
		changeReads:  work.Budget{Limit: int64(max(runtime.GOMAXPROCS(0)/2, 1))},
		largeWatches: work.Budget{Limit: maxLargeWatches},
		auditReads:   work.Budget{Limit: maxAuditReads},
		replicas:     newReplicas(),
	}
	c.scheduler.Memory.Reclaim = c.pausedWalks.stopAllOf
	c.scheduler.Memory.Size = opts.QuestionMemory
	return c
}

// CompilationMemory returns the size of the budget for compiling stored schemas. One owner's share of it suffices for the largest schema.
func CompilationMemory(maxSchemaMemory int64) int64 { return maxSchemaMemory/3*4 + 4 }

// Budgets returns the budgets of the service that have a size, for metrics.
func (s *Service) Budgets() []*work.Budget {
	all := []*work.Budget{&s.scheduler.Memory, &s.compiling, &s.replicas.sending}
	if s.opts.DecisionLog != nil {
		all = append(all, s.opts.DecisionLog.Budget())
	}
	return all
}

// DropPausedLists frees the lists that wait for their next page, and the old data that they keep. Their
// cursors stay valid.
func (s *Service) DropPausedLists() { s.pausedWalks.stopIf(func(*listWalk) bool { return true }) }

// clusterIncarnation returns the digest of the cluster's UUID and its incarnation.
func (s *Service) clusterIncarnation() (digest [16]byte, incarnation uint64) {
	return s.node.Store().Identity()
}

// A Caller identifies the client of a write. The audit trail records it, and each caller has its own
// set of request IDs.
type Caller struct {
	Name, Address string
	// Reason says why the caller makes a change, or is empty. The guard has validated it.
	Reason string
}

// DefaultTenant is the tenant of requests that do not name one.
const DefaultTenant = commitlog.DefaultTenant

// tenantName validates the tenant of a request, and applies the default. It refuses reserved names,
// which begin with "_". Every request for a tenant calls it, so it also enforces the caller's rights:
// if the caller may not use the tenant, it returns the name with hiddenPrefix.
func (s *Service) tenantName(ctx context.Context, name string) (string, error) {
	if s.openErr != nil {
		return "", s.openErr
	}
	if name == "" {
		name = cmp.Or(s.reservedName, DefaultTenant)
	}
	rights := RightsOf(ctx)
	if rights != nil && rights.Default != "" && name == DefaultTenant {
		name = rights.Default
	}
	switch {
	case name == s.reservedName && rights != nil && rights.AsksIAM:
		return name, nil
	case name == s.reservedName, strings.HasPrefix(name, hiddenPrefix):
		// The name is this Service's own reserved tenant, or the result of an earlier call.
	case strings.HasPrefix(name, "_"):
		return "", &Error{Reason: apierr.ReservedTenant, Field: "tenant", Value: name,
			Message: "tenants whose names begin with \"_\" are reserved", Fix: "use another name"}
	case !store.ValidTenant(name):
		return "", unknownTenant(name)
	}
	if !strings.HasPrefix(name, hiddenPrefix) && !rights.Reaches(strings.TrimPrefix(name, store.RestoringPrefix)) {
		name = hiddenPrefix + name
	}
	return name, nil
}

// Ready reports whether the node has caught up after its start.
func (s *Service) Ready() bool { return s.cluster.Ready() }

// Serving reports whether clients should prefer this node, because it is ready and has had recent
// contact with a leader. If Options.MaxStaleness is longer than the default, a node that is not
// serving may still answer at Any and AtLeast.
func (s *Service) Serving() bool { return s.checkFresh() == nil }
