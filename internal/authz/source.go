package authz

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Source is what questions are answered from: a node of the cluster, or a replica of its
// data in another program.
type Source interface {
	// Store returns the data, which callers must not change.
	Store() *store.Store
	// Ready reports whether the data is complete.
	Ready() bool
	// LastContact is an upper bound for the age of the data.
	LastContact() time.Duration
	// Wait returns once the store has applied a revision.
	Wait(ctx context.Context, rev uint64) error
	// CheckAhead returns an error if a revision that the store has not applied yet may not
	// exist.
	CheckAhead(ctx context.Context, rev uint64) error
	// ReadIndex returns a revision that includes every write acknowledged before the call.
	ReadIndex(ctx context.Context) (uint64, error)
}

// A Node is a Source that takes writes and the requests of operators. It is a *cluster.Node.
type Node interface {
	Source
	operator
}

type operator interface {
	IsLeader() bool
	FeatureLevel() int
	Now() time.Time           // the cluster's time
	Retention() time.Duration // of the history; negative = for ever
	Propose(ctx context.Context, c store.Command) (store.Outcome, error)
	ProposeReserved(ctx context.Context, c store.Command) (store.Outcome, error)
	Submit(ctx context.Context, c store.Command) (member.Pending, error)

	Status() member.Status
	Info() member.NodeInfo
	Nodes(ctx context.Context, hash bool) ([]member.NodeStatus, error)
	AddNode(ctx context.Context, clientAddr string) (id string, err error)
	Operate(ctx context.Context, o member.Operation) (string, error)
	HoldLevel(ctx context.Context, hold bool, caller, address string) (level int, err error)
	Audit(ctx context.Context, q audit.Query) (*audit.Page, error)
	Written(ctx context.Context, tenant string, incarnation, revision uint64, tuples []tuple.Tuple, shouldContinue func() bool) ([]*audit.Record, time.Time, error)
	AuditedWrites(ctx context.Context, tenant string, after, until uint64) (records []audit.Record, next uint64, err error)
	Refused(r audit.Refusal)
}

// A Reader answers questions from a Source exactly as a Service does, and takes no writes. It
// is safe for concurrent use, apart from Refresh.
type Reader struct {
	service *Service
	refused []byte // the last schema that Refresh could not compile, because of err
	err     error
}

// NewReader returns a Reader. The caller closes the checker after the last call has returned.
func NewReader(from Source, checker *check.Checker, opts Options) *Reader {
	s := New(struct { // the methods of a Reader need no operator
		Source
		operator
	}{Source: from}, checker, opts)
	s.isReader = true
	return &Reader{service: s}
}

// Refresh prepares the newest view of a tenant and compiles its schema, so that questions need not do so.
// It fails if there is no schema, but not because of the age of the data. Call it after each change, and
// now and then, because the view stays in memory until the next call.
func (r *Reader) Refresh(ctx context.Context, tenant string) error {
	s := r.service
	s.newest.Store(nil)
	v, err := s.node.Store().View(tenant, 0)
	if err != nil {
		return err
	}
	source, _, _ := v.Record(store.SchemaRecord)
	if source != nil && recordID(source) == recordID(r.refused) {
		return r.err // it would take milliseconds after each change
	}
	g, _, err := s.graphOf(ctx, v)
	if err == nil {
		s.newest.Store(&Evaluator{service: s, view: v, graph: g, tenant: tenant, Token: s.token(v)})
	} else if ctx.Err() == nil {
		r.refused, r.err = source, err
	}
	return err
}

// Token returns the consistency token of the view from which a question at c would be answered.
func (r *Reader) Token(ctx context.Context, tenant string, c Consistency) (string, error) {
	p, err := r.service.Evaluator(ctx, tenant, ModelSelector{}, c)
	if err != nil {
		return "", err
	}
	return p.Token, nil
}

// Check answers one question. See Service.Check.
func (r *Reader) Check(ctx context.Context, q CheckRequest) (CheckAnswer, error) {
	return r.service.Check(ctx, q)
}

// BatchCheck is Service.BatchCheck.
func (r *Reader) BatchCheck(ctx context.Context, q BatchRequest) (BatchAnswer, error) {
	return r.service.BatchCheck(ctx, q)
}

// ListObjects is Service.ListObjects, without cursors.
func (r *Reader) ListObjects(ctx context.Context, q ListObjectsRequest) (*List, error) {
	return r.service.ListObjects(ctx, q)
}

// ListCandidates is Service.ListCandidates.
func (r *Reader) ListCandidates(ctx context.Context, q ListObjectsRequest, through []string) (*Candidates, error) {
	return r.service.ListCandidates(ctx, q, through)
}

// ListSubjects is Service.ListSubjects, without cursors.
func (r *Reader) ListSubjects(ctx context.Context, q ListSubjectsRequest) (*List, error) {
	return r.service.ListSubjects(ctx, q)
}
