package authz

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/graph/render"
	"github.com/pemba-authz/pemba/tuple"
)

// An ExpandRequest asks for the tree of a permission.
type ExpandRequest struct {
	Object      tuple.Object
	Permission  string
	Context     map[string]any
	Contextual  []tuple.Tuple
	Consistency Consistency
	// Depth is the maximum depth of the tree, counted in tuples. A negative value means no limit.
	Depth int
	// MaxNodes limits the size of the tree. Zero selects the default of package graph.
	MaxNodes int
	// Shallow leaves the other relations and permissions of the object unexpanded.
	Shallow bool
	// KeepUsersets leaves usersets unexpanded, so that only arrows are followed.
	KeepUsersets bool
}

// An Expansion is a tree together with the view that it was read from.
type Expansion struct {
	Tree  *graph.Tree
	Cost  graph.Cost
	Token string
	Time  int64
}

// WriteText writes the tree for people, one node per line. It returns the first error of w.
func (e *Expansion) WriteText(w io.Writer) error { return render.Tree(w, e.Tree) }

// Expand computes the tree of a permission, passes it to the callback, and returns the callback's error. The
// request keeps its scheduler slot during the callback, because converting a large tree takes as long as
// computing it.
func (tn *Tenant) Expand(ctx context.Context, r ExpandRequest, use func(*Expansion) error) error {
	ev, err := tn.Evaluator(ctx, ModelSelector{}, r.Consistency)
	if err != nil {
		return err
	}
	return ev.Expand(ctx, r, use)
}

// Expand is like Tenant.Expand, but reads the Evaluator's view and ignores the request's consistency.
func (ev *Evaluator) Expand(ctx context.Context, r ExpandRequest, use func(*Expansion) error) error {
	if ev.gaps.isPartial() {
		// A partial replica has only the tuples that its permissions depend on. The tree shows other tuples
		// too, so it would be incomplete.
		return NotServedByEdge("this edge copies only some permissions, so it cannot expand any")
	}
	if err := ev.gaps.requireUnaffected(ev.graph, r.Object.Type, r.Permission); err != nil {
		return err
	}

	t := &task{scheduler: ev.service.scheduler}
	defer t.release()
	lease := t.Lease(ctx)
	defer lease.Release()

	tree, cost, err := ev.graph.Expand(ctx, ev.view, &graph.ExpandQuery{
		Object:       r.Object,
		Permission:   r.Permission,
		Context:      r.Context,
		Contextual:   r.Contextual,
		Now:          ev.Time,
		Limits:       ev.service.opts.Limits,
		Scheduler:    treeScheduler{t, treeLease{lease}},
		Depth:        r.Depth,
		MaxNodes:     r.MaxNodes,
		Shallow:      r.Shallow,
		KeepUsersets: r.KeepUsersets,
	})
	if err == nil {
		err = t.Pause(ctx)
	}
	if err != nil {
		return queryErrorFor(ctx, err)
	}
	return use(&Expansion{Tree: tree, Cost: cost, Token: ev.Token, Time: ev.Time})
}

// A treeScheduler is the graph.Scheduler of an expansion. It keeps the expansion's memory reserved after the
// walk has ended, because the tree is still in use.
type treeScheduler struct {
	*task
	lease treeLease
}

func (s treeScheduler) Lease(context.Context) graph.Lease { return s.lease }

// A treeLease is a memory lease that the walk can grow but not release.
type treeLease struct{ graph.Lease }

func (treeLease) Release() {}

// These aliases let API adapters read expansions and explanations without importing package graph.
type (
	Tree      = graph.Tree
	TreeKind  = graph.TreeKind
	Step      = graph.Step
	Outcome   = graph.Outcome
	CaveatUse = graph.CaveatUse
	Reason    = reason.Reason
	Path      = reason.Path
	Remedy    = reason.Remedy
	UnknownID = reason.Unknown
)

// These constants of package graph are re-exported for API adapters.
const (
	TreeRelation     = graph.TreeRelation
	TreePermission   = graph.TreePermission
	TreeSelf         = graph.TreeSelf
	TreeUnion        = graph.TreeUnion
	TreeIntersection = graph.TreeIntersection
	TreeExclusion    = graph.TreeExclusion
	TreeArrow        = graph.TreeArrow
	TreeAll          = graph.TreeAll

	CaveatFails = graph.CaveatFails

	StepSkipped = graph.StepSkipped
	StepCycle   = graph.StepCycle

	OutcomeDenied      = graph.OutcomeDenied
	OutcomeConditional = graph.OutcomeConditional
	OutcomeAllowed     = graph.OutcomeAllowed
	OutcomeSkipped     = graph.OutcomeSkipped
)

// IsDeletion reports whether a change proposed by a Remedy deletes a tuple.
func IsDeletion(change graph.Override) bool { return change.Effect == graph.EffectHide }

// An ExplainResult is the result of a check together with its explanation.
type ExplainResult struct {
	CheckResult
	Why *Reason
	// Err is the *Error with which Check would fail, or nil. If it is set, there is no decision.
	Err error

	// Sufficient is a set of tuples that produces the same decision by itself. It is valid only if
	// IsSufficient is true.
	Sufficient   []tuple.Tuple
	IsSufficient bool

	// Origins maps each stored tuple in Why to the audit record of the write that created it. It is set only
	// if the request had IncludeOrigins.
	//
	// A nil record means that the tuple was written before AuditStartTime. If AuditStartTime is zero too, the
	// time of the write is unknown.
	Origins        map[tuple.Key]*audit.Record
	AuditStartTime time.Time
}

// An ExplainRequest asks why a check is allowed or denied.
type ExplainRequest struct {
	CheckRequest
	// IncludeRemedies requests a search for tuple changes that would change the decision.
	IncludeRemedies bool
	// IncludeSufficientTuples requests a set of tuples that is enough to reproduce the decision in a test.
	IncludeSufficientTuples bool
	// IncludeOrigins requests the author of each tuple, from the audit trail. It requires ScopeAudit.
	IncludeOrigins bool
	// Time is the time at which expiries are evaluated, in Unix nanoseconds. The default is now.
	Time int64
}

// Explain evaluates a check without the cache, and explains the decision. It ignores all fields of request.Model
// except ID, and allows a model ID with any consistency mode.
func (tn *Tenant) Explain(ctx context.Context, request ExplainRequest) (*ExplainResult, error) {
	if err := tn.requireExplainOptions(ctx, &request); err != nil {
		return nil, err
	}

	view, g, err := tn.viewAndGraph(ctx, request.Consistency)
	if err != nil {
		return nil, err
	}
	if request.Model.ID != "" {
		g, _, err = tn.modelGraph(ctx, view, request.Model.ID)
		if err != nil {
			return nil, err
		}
	}

	if err := request.ContextualRelations.verify(g, view, request.Subject); err != nil {
		return nil, err
	}
	if err := tn.gaps(view, request.Consistency.Mode).requireUnaffected(g, request.Object.Type, request.Permission); err != nil {
		return nil, err
	}

	reading, err := tn.log.readClock(ctx)
	if err != nil {
		return nil, err
	}
	now := cmp.Or(request.Time, reading.Time())

	t := &task{scheduler: tn.service.scheduler}
	defer t.release()
	query := graph.Query{
		Object:     request.Object,
		Permission: request.Permission,
		Subjects:   append([]tuple.Subject{request.Subject}, request.Implied...),
		Context:    request.Context,
		Contextual: request.Contextual,
		Now:        now,
		Limits:     tn.service.opts.Limits,
		Scheduler:  t,
	}

	why, err := reason.Explain(ctx, g, view, &query)
	// A failed check can still be explained if it has a root step. Its error is reported below.
	if why.Root == nil {
		return nil, queryErrorFor(ctx, err)
	}

	if tn.log.isPartial() {
		// IDs that look unknown here may occur in tuples that this edge does not replicate.
		why.Unknown = nil
	}
	if err := why.FindAllAccess(ctx, g, view, &query); err != nil {
		return nil, queryErrorFor(ctx, err)
	}
	if request.IncludeRemedies {
		if err := why.FindRemedies(ctx, g, view, &query); err != nil {
			return nil, queryErrorFor(ctx, err)
		}
	}

	out := &ExplainResult{CheckResult: CheckResult{Token: tn.log.token(view), Revision: view.Revision(), Time: now}, Why: why}
	if request.IncludeOrigins {
		if err := tn.addOrigins(ctx, view, t, out); err != nil {
			return nil, err
		}
	}

	out.Result = Result{Decision: why.Decision, Missing: why.Missing, Steps: why.Steps, Reads: why.Reads, Since: why.Since, Until: why.Until}
	if err != nil {
		out.Err = queryErrorFor(ctx, err)
	} else if request.IncludeSufficientTuples {
		out.Sufficient, out.IsSufficient, err = why.Sufficient(ctx, g, &query)
		if err != nil {
			return nil, queryErrorFor(ctx, err)
		}
	}

	why.LimitContexts()
	return out, nil
}

// requireExplainOptions returns an error if the request asks for details that the caller may not see, or that
// this node cannot provide.
func (tn *Tenant) requireExplainOptions(ctx context.Context, request *ExplainRequest) error {
	if request.IncludeOrigins {
		if err := PrivilegesOf(ctx).requireIn(tn.name.shown, ScopeAudit, "the audit trail"); err != nil {
			return err
		}
		if tn.log.isReplicaOrEdge() {
			return NotServedByEdge("an edge has no audit trail")
		}
	}
	if request.IncludeRemedies && tn.log.isPartial() {
		// A remedy may also change access to objects that this edge does not replicate. The edge cannot see
		// such side effects, and would present the remedy as harmless.
		return NotServedByEdge("this edge copies only some permissions, so it cannot tell what else a remedy would change")
	}
	return nil
}
