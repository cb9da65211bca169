package authz

import (
	"cmp"
	"context"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/tuple"
)

// ExpandRequest asks for the tree of a permission.
type ExpandRequest struct {
	Tenant      string
	Object      tuple.Object
	Permission  string
	Context     map[string]any
	Contextual  []tuple.Tuple
	Consistency Consistency
	Depth       int  // maximum depth in tuples; negative = unlimited
	MaxNodes    int  // 0 = default of package graph
	Shallow     bool // other relations and permissions of the object are not expanded

	KeepUsersets bool // follow only arrows
}

// Expansion is a tree with the view that it was read from.
type Expansion struct {
	Tree     *graph.Tree
	Cost     graph.Cost
	Token    string
	Revision uint64
	Time     int64
}

// Expand computes the tree of a permission, calls use with it, and returns use's
// error. The question keeps its turn during use, because converting a large tree
// takes as long as computing it.
func (s *Service) Expand(ctx context.Context, r ExpandRequest, use func(*Expansion) error) error {
	p, err := s.Evaluator(ctx, r.Tenant, ModelSelector{}, r.Consistency)
	if err != nil {
		return err
	}
	return p.Expand(ctx, r, use)
}

// Expand is Service.Expand at p. It ignores the request's tenant and consistency.
func (p *Evaluator) Expand(ctx context.Context, r ExpandRequest, use func(*Expansion) error) error {
	t := &task{scheduler: p.service.scheduler}
	defer t.release()
	tree, cost, err := p.graph.Expand(ctx, p.view, &graph.ExpandQuestion{
		Object: r.Object, Permission: r.Permission, Context: r.Context, Contextual: r.Contextual,
		Now: p.Time, Limits: p.service.opts.Limits, Scheduler: t, Depth: r.Depth, MaxNodes: r.MaxNodes, Shallow: r.Shallow, KeepUsersets: r.KeepUsersets,
	})
	spendReads(ctx, cost.Reads)
	if err == nil {
		err = t.Pause(ctx)
	}
	if err != nil {
		return questionError(err)
	}
	return use(&Expansion{Tree: tree, Cost: cost, Token: p.Token, Revision: p.Revision(), Time: p.Time})
}

// Types of expansions and explanations.
type (
	Tree        = graph.Tree
	TreeKind    = graph.TreeKind
	Explanation = graph.Explanation
	Step        = graph.Step
	StepKind    = graph.StepKind
	Outcome     = graph.Outcome
	CaveatUse   = graph.CaveatUse
	Reason      = reason.Reason
	Path        = reason.Path
	Effect      = reason.Effect
	Remedy      = reason.Remedy
)

// Values of those types.
const (
	TreeRelation, TreePermission, TreeSelf            = graph.TreeRelation, graph.TreePermission, graph.TreeSelf
	TreeUnion, TreeIntersection, TreeExclusion        = graph.TreeUnion, graph.TreeIntersection, graph.TreeExclusion
	TreeArrow, TreeAll                                = graph.TreeArrow, graph.TreeAll
	CaveatFails                                       = graph.CaveatFails
	StepSkipped, StepCycle                            = graph.StepSkipped, graph.StepCycle
	OutcomeDenied, OutcomeConditional, OutcomeAllowed = graph.OutcomeDenied, graph.OutcomeConditional, graph.OutcomeAllowed
	OutcomeSkipped                                    = graph.OutcomeSkipped
)

// IsDeletion reports whether a change of a Remedy deletes the tuple.
func IsDeletion(t tuple.Tuple) bool { return t.Expires == graph.Hidden }

// Explained is an answer with an explanation.
type Explained struct {
	CheckAnswer
	Why *Reason
	Err error // an *Error, if Check would fail; then there is no decision

	// Sufficient are tuples with which alone the answer is the same, if IsSufficient.
	Sufficient   []tuple.Tuple
	IsSufficient bool

	// Written has the changes that wrote the stored tuples of Why, if requested. A nil one is
	// older than AuditSince, or unknown if that is zero.
	Written    map[tuple.Key]*audit.Record
	AuditSince time.Time
}

// ExplainRequest asks why a question has its answer.
type ExplainRequest struct {
	CheckRequest
	Remedies   bool // also search for remedies
	Sufficient bool // also look for the tuples that a test needs
	Audit      bool // also look into the audit trail, which requires ScopeAudit

	Time int64 // at which expiries are evaluated, Unix nanoseconds; 0 = now.
}

// Explain answers a question like Check, without the cache, and returns the reasons.
// Of r.Model it uses only the ID, which it accepts at any consistency.
func (s *Service) Explain(ctx context.Context, r ExplainRequest) (*Explained, error) {
	if r.Audit {
		if err := RightsOf(ctx).Require(ScopeAudit, "the audit trail"); err != nil {
			return nil, err
		}
	}
	v, err := s.view(ctx, r.Tenant, r.Consistency)
	if err != nil {
		return nil, err
	}
	g, _, err := s.graphOf(ctx, v)
	if err == nil && r.Model.ID != "" {
		g, _, err = s.modelGraph(ctx, v, r.Model.ID)
	}
	if err != nil {
		return nil, err
	}
	now, t := cmp.Or(r.Time, s.timeOf(v)), &task{scheduler: s.scheduler}
	defer t.release()
	q := graph.Question{
		Object: r.Object, Permission: r.Permission, Subjects: append([]tuple.Subject{r.Subject}, r.Implied...),
		Context: r.Context, Contextual: r.Contextual, Now: now, Limits: s.opts.Limits, Scheduler: t,
	}
	why, err := reason.Explain(ctx, g, v, &q)
	defer func() { spendReads(ctx, why.TotalReads) }()
	if why.Root == nil {
		return nil, questionError(err)
	}
	if r.Remedies {
		if err := why.FindRemedies(ctx, g, v, &q); err != nil {
			return nil, questionError(err)
		}
	}
	out := &Explained{CheckAnswer: CheckAnswer{Token: s.token(v), Revision: v.Revision(), Time: now}, Why: why}
	if r.Audit {
		if err := s.addWritten(ctx, v, t, out); err != nil {
			return nil, err
		}
	}
	out.Answer = Answer{Decision: why.Decision, Missing: why.Missing, Steps: why.Steps, Reads: why.Reads, Since: why.Since, Until: why.Until}
	if err != nil {
		out.Err = questionError(err)
	} else if r.Sufficient {
		if out.Sufficient, out.IsSufficient, err = why.Sufficient(ctx, g, &q); err != nil {
			return nil, questionError(err)
		}
	}
	why.LimitContexts()
	return out, nil
}
