package authz

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Source supplies the data from which questions are answered. It is a node of the cluster, or a
// replica in another program.
type Source interface {
	// Store returns the data, which callers must not change.
	Store() *store.Store
	// Ready reports whether the data is complete.
	Ready() bool
	// LastContact returns an upper bound for the age of the data.
	LastContact() time.Duration
	// Wait returns once the store has applied a revision.
	Wait(ctx context.Context, rev uint64) error
	// CheckAhead is called before a wait for rev. It returns an error if the cluster has not committed
	// that revision.
	CheckAhead(ctx context.Context, rev uint64) error
	// ReadIndex returns a revision that includes every write acknowledged before the call.
	ReadIndex(ctx context.Context) (uint64, error)
}

// An Upstream is what confirms that the data of a Source is up to date. It only selects the errors.
type Upstream struct {
	// Name completes the words "no contact with".
	Name string
	// absent is the error while there is no contact.
	absent error
}

// These are the upstreams of a member of a Raft cluster, and of a node that uses a database.
var (
	Leader   = Upstream{"a leader", commitlog.ErrNotLeader}
	Database = Upstream{"its database", commitlog.ErrNoDatabase}
)

// A Log is a Source that also accepts writes. It orders the changes of one tenant, or of several.
type Log interface {
	Source
	proposer
}

// A Node is what a Service runs on. It answers the requests of operators. It is also the Log of the
// node's own records, and by default that of all tenants. *cluster.Node and *pglog.Node implement it.
type Node interface {
	Log
	operator
}

// proposer holds the methods of a Log that a replica lacks. See cluster.Node for their meaning.
type proposer interface {
	HasLeader() bool
	// Retention returns the history retention. It is negative if the history is kept forever.
	Retention() time.Duration
	Propose(ctx context.Context, c store.Command) (store.Outcome, error)
	Submit(ctx context.Context, c store.Command) (commitlog.Pending, error)

	Written(
		ctx context.Context, tenant string, incarnation, revision uint64, tuples []tuple.Tuple, shouldContinue func() bool,
	) ([]*audit.Record, time.Time, error)
	AuditedWrites(ctx context.Context, q audit.WritesQuery) (records []audit.Record, next uint64, err error)
	AuditedRevisionBefore(ctx context.Context, at time.Time) (uint64, error)
}

// operator holds the methods of a Node that concern no single tenant. See cluster.Node for their meaning.
type operator interface {
	Clock() *clock.Clock
	IsLeader() bool
	FeatureLevel() int
	Status() member.Status
	Info() member.NodeInfo
	Nodes(ctx context.Context, hash bool) ([]commitlog.NodeStatus, error)
	AddNode(ctx context.Context, clientAddr string) (id string, err error)
	Operate(ctx context.Context, o member.Operation) (string, error)
	HoldLevel(ctx context.Context, hold bool, caller, address string) (level int, err error)
	Audit(ctx context.Context, q audit.Query) (*audit.Page, error)
	Refused(r audit.Refusal)
}

// A Reader answers questions from a Source exactly as a Service does, but accepts no writes. It is
// safe for concurrent use, except that calls of Refresh must not overlap.
type Reader struct {
	service *Service
	// refused is the last schema record that Refresh could not compile, and err is the cause.
	refused []byte
	err     error
}

// NewReader returns a Reader. opts.Now is required. The caller must close checker after the last call of the
// Reader has returned.
func NewReader(source Source, checker *check.Checker, opts Options) *Reader {
	// The proposer and the operator stay nil, because no method of a Reader uses them.
	s := New(&struct {
		Source
		proposer
		operator
	}{Source: source}, checker, opts)
	s.isReader = true
	return &Reader{service: s}
}

// Refresh prepares the newest view of a tenant and compiles its schema, so that questions need not do
// that. It fails if there is no usable schema, but does not check the age of the data. Call it after
// each change, and also periodically, because the view stays in memory until the next call.
func (r *Reader) Refresh(ctx context.Context, tenant string) error {
	s := r.service
	s.newest.Store(nil)
	v, err := s.node.Store().View(tenant, 0)
	if err != nil {
		return err
	}
	source, _, _ := v.Record(store.SchemaRecord)
	if source != nil && recordID(source) == recordID(r.refused) {
		// Do not spend milliseconds on the same failure after every change.
		return r.err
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
	ev, err := r.service.Evaluator(ctx, tenant, ModelSelector{}, c)
	if err != nil {
		return "", err
	}
	return ev.Token, nil
}

// Check answers one question. See Service.Check.
func (r *Reader) Check(ctx context.Context, q CheckRequest) (CheckAnswer, error) {
	return r.service.Check(ctx, q)
}

// BatchCheck answers several questions at one view. See Service.BatchCheck.
func (r *Reader) BatchCheck(ctx context.Context, q BatchRequest) (BatchAnswer, error) {
	return r.service.BatchCheck(ctx, q)
}

// ListObjects lists the objects on which a subject has a permission. See Service.ListObjects. A Reader
// does not support cursors.
func (r *Reader) ListObjects(ctx context.Context, q ListObjectsRequest) (*List, error) {
	return r.service.ListObjects(ctx, q)
}

// ListCandidates returns the candidates for a list of objects. See Service.ListCandidates.
func (r *Reader) ListCandidates(ctx context.Context, q ListObjectsRequest, through []string) (*Candidates, error) {
	return r.service.ListCandidates(ctx, q, through)
}

// ListSubjects lists the subjects that have a permission on an object. See Service.ListSubjects. A
// Reader does not support cursors.
func (r *Reader) ListSubjects(ctx context.Context, q ListSubjectsRequest) (*List, error) {
	return r.service.ListSubjects(ctx, q)
}
