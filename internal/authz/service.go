// Package authz implements the authorization service in domain terms. Every front
// door calls it. It chooses the view and the schema for a question, calls the
// checker, and validates writes before they are proposed. See DESIGN.md.
package authz

import (
	"cmp"
	"context"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/decisionlog"
	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

// Options configures a Service. Zero fields mean defaults.
type Options struct {
	// MaxStaleness is how long after its last contact with a leader a node answers
	// with consistency Any or AtLeast. Default DefaultMaxStaleness. Reserved tenants and watches
	// never use more than the default.
	MaxStaleness time.Duration
	// ReportAge tells the caller of a question that the answer comes from data of this
	// age, and reports whether it could. It is called only for data older than
	// DefaultMaxStaleness. nil = such questions are refused.
	ReportAge func(ctx context.Context, age time.Duration) bool
	// ForeignTokensLatest makes AtLeast read with Latest, instead of failing, if its token is of a
	// lost write or of another cluster.
	ForeignTokensLatest bool
	// Limits bound the work of one question. Zero fields mean the defaults of
	// package graph.
	Limits graph.Limits
	// SchemaCache is the maximum memory for compiled schemas, in bytes, estimated
	// from their texts. Default 256 MiB.
	SchemaCache int64
	// Now is the node's clock, Unix nanoseconds. Default time.Now.
	Now func() int64
	// Caller returns the caller of a question, such as the name of an API key, and
	// whether the question must fail instead of becoming expensive. It is called
	// only for expensive questions. nil = all questions have the same caller.
	Caller func(ctx context.Context) (name string, cheapOnly bool)
	// MinReplicaVersion is the oldest version of pemba, such as v1.2.3, that a replica may have. ""
	// = any version.
	MinReplicaVersion string
	// Retries ends when Retrying must give up, so that callers learn of an unknown outcome before their
	// connections close. nil = never.
	Retries context.Context
	// StartSpan starts tracing spans. nil = no tracing.
	StartSpan StartSpan
	// DecisionLog gets a line for each check and list. nil = there is no log.
	DecisionLog *decisionlog.Log
	// Origin returns the caller and the trace of a request, for DecisionLog. nil = they are unknown.
	Origin func(ctx context.Context) (caller, traceID string)
}

// DefaultMaxStaleness is the default of Options.MaxStaleness.
const DefaultMaxStaleness = 10 * time.Second

// DefaultSchemaCache is the default of Options.SchemaCache.
const DefaultSchemaCache = 256 << 20

// Service answers questions and takes writes. It is safe for concurrent use.
type Service struct {
	*core
	own     string // the reserved tenant that it serves, "" = none
	retries bool   // see Retrying
}

// core is the part of a Service that it shares with its reserved tenants.
type core struct {
	node        Node
	checker     *check.Checker
	opts        Options
	scheduler   *scheduler
	graphs      graphs
	reserves    reserveStarts
	replicas    replicas
	foreign     foreignTokens
	cluster     atomic.Pointer[clusterName]
	pausedWalks pausedWalks
	checks      *checkCounts
	isReader    bool                            // see Reader
	issued      [64]atomic.Pointer[issuedToken] // by tenant incarnation

	newest     atomic.Pointer[Evaluator] // without Time; see Reader.Refresh; nil = none is prepared
	watchSlots chan struct{}             // holds one element for each watch that reads changes

	reservedMu sync.RWMutex
	reserved   map[string]*ReservedTenant // by tenant
}

// New returns a service for an open node. The caller closes node and checker after
// the last call has returned.
func New(node Node, checker *check.Checker, opts Options) *Service {
	opts.MaxStaleness = cmp.Or(opts.MaxStaleness, DefaultMaxStaleness)
	opts.SchemaCache = cmp.Or(opts.SchemaCache, DefaultSchemaCache)
	if opts.Now == nil {
		opts.Now = func() int64 { return time.Now().UnixNano() }
	}
	opts.Now = faulty.Clock(opts.Now)
	return &Service{core: &core{
		node: node, checker: checker, opts: opts, checks: new(checkCounts),
		scheduler:  newScheduler(runtime.GOMAXPROCS(0), opts.Caller),
		graphs:     graphs{maxBytes: opts.SchemaCache, texts: map[textKey]*schemaText{}},
		watchSlots: make(chan struct{}, max(runtime.GOMAXPROCS(0)/2, 1)),
		replicas:   replicas{slotFreed: make(chan struct{}), open: map[*ReplicaStream]struct{}{}, feeds: map[snapshotKey]*replicaFeed{}},
	}}
}

// clusterName caches the digest of the cluster's UUID.
type clusterName struct {
	id     string
	digest [16]byte
}

// clusterIncarnation returns the digest of the cluster's UUID and its incarnation.
func (s *Service) clusterIncarnation() (digest [16]byte, incarnation uint64) {
	id, incarnation := s.node.Store().Cluster()
	name := s.cluster.Load()
	if name == nil || name.id != id {
		name = &clusterName{id, store.ClusterDigest(id)}
		s.cluster.Store(name)
	}
	return name.digest, incarnation
}

// Caller identifies the client of a write, for the audit log and as the scope of
// request IDs.
type Caller struct {
	Name, Address string
}

// DefaultTenant is the tenant of requests that do not name one.
const DefaultTenant = member.DefaultTenant

// tenantName validates the tenant of a request and applies the default. It refuses
// names that begin with "_", which are reserved. Every request for a tenant passes here, so
// it is where the caller's rights apply: see unreachable.
func (s *Service) tenantName(ctx context.Context, name string) (string, error) {
	if name == "" {
		name = cmp.Or(s.own, DefaultTenant)
	}
	switch {
	case name == s.own, strings.HasPrefix(name, hiddenPrefix):
	case strings.HasPrefix(name, "_"):
		return "", &Error{Reason: apierr.ReservedTenant, Field: "tenant", Value: name,
			Message: "tenants whose names begin with \"_\" are reserved", Fix: "use another name"}
	case !store.ValidTenant(name):
		return "", unknownTenant(name)
	}
	if !strings.HasPrefix(name, hiddenPrefix) && !RightsOf(ctx).Reaches(strings.TrimPrefix(name, store.RestoringPrefix)) {
		name = hiddenPrefix + name
	}
	return name, nil
}

// Status describes a node.
type Status struct {
	member.Status
	LastContact time.Duration // time since the last contact with a leader; 0 on the leader
}

// Member is one node of the cluster.
type Member = member.Member

// Status returns the status of this node.
func (s *Service) Status() Status {
	return Status{s.node.Status(), s.node.LastContact()}
}

// Ready reports whether the node has caught up after its start.
func (s *Service) Ready() bool { return s.node.Ready() }

// Serving reports whether clients should prefer this node: it is ready and had recent
// contact with a leader. With a longer Options.MaxStaleness, it still answers questions
// with consistency Any and AtLeast if this is false.
func (s *Service) Serving() bool { return s.checkFresh() == nil }
