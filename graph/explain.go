package graph

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Explanation shows how a check reached its decision.
type Explanation struct {
	// Object, Permission, Subjects and Now are copied from the query.
	Object     tuple.Object
	Permission string
	Subjects   []tuple.Subject
	Now        int64 // Unix nanoseconds

	Decision Decision
	// Missing lists the caveat parameters that a Conditional decision depends on, sorted by name.
	Missing []string
	// Err is the error message if the check has failed. Decision is then meaningless.
	Err string
	// Steps and Reads are the cost of the check alone.
	Steps, Reads int
	// TotalReads counts the reads of both the check and the explanation.
	TotalReads int
	// Since and Until delimit the period in which no expiring tuple changes the decision. Since is inclusive
	// and Until is exclusive.
	Since, Until int64

	// Root explains the permission on the object. If the subject is allowed, it shows one short path
	// that allows it. Otherwise it shows everything that was tried. It has at most about 2,000 steps,
	// and says where steps are left out.
	Root *Step
	// IsPartial is true if a limit caused steps to be omitted from Root. A path may then exist even though
	// Root does not show it.
	IsPartial bool
}

// Explain evaluates q like Check, and explains the decision.
//
// If the check fails because of a caveat, a negative cycle or the depth limit, Explain returns both an
// explanation and the error. With any other error, only TotalReads is set in the explanation.
//
// Explaining costs as much as a few checks. q.Limits apply to the check and again to the explanation, which
// is shortened if it exceeds them.
func (g *Graph) Explain(ctx context.Context, v store.View, q *Query) (*Explanation, error) {
	// Do not use the exported Resolve here. It maps all unknown subjects to ID 0, which loses the names that
	// the explanation needs.
	r, err := g.resolve(ctx, v, q)
	if err != nil {
		return &Explanation{}, err
	}
	a, err := g.CheckResolved(ctx, v, &r)
	if err != nil && !hasReasons(err) {
		return &Explanation{TotalReads: a.Reads}, err
	}

	e := &Explanation{
		Object:     q.Object,
		Permission: q.Permission,
		Subjects:   q.Subjects,
		Now:        q.Now,
		Decision:   a.Decision,
		Missing:    a.Missing,
		Steps:      a.Steps,
		Reads:      a.Reads,
		Since:      a.Since,
		Until:      a.Until,
	}
	if err != nil {
		e.Err = err.Error()
	}

	x := newExplainer(ctx, g, v, &r, e.Subjects)
	if err == nil {
		// The check succeeded, so the depth limit did not affect it. Lift the limit so that it hides no
		// steps.
		x.w.limits.Depth = math.MaxInt32
	}
	x.isDeep = errors.As(err, new(*LimitError))

	e.Root = x.run(atom{r.Program, r.Object}, e)
	e.IsPartial = x.isTruncated || x.isPartial()
	e.TotalReads = e.Reads + x.reads()
	x.end()

	if x.err != nil {
		return &Explanation{TotalReads: e.TotalReads}, fmt.Errorf("explain: %w", x.err)
	}
	return e, err
}

// hasReasons reports whether Explain can show the cause of err, an error from Check. That is true for caveat
// errors, negative cycles, and the depth and nesting limits.
func hasReasons(err error) bool {
	var limit *LimitError
	return errors.As(err, new(*CaveatError)) || errors.As(err, new(*NegativeCycleError)) ||
		(errors.As(err, &limit) && (limit.Limit == LimitDepth || limit.Limit == LimitNesting))
}

// run builds the root step of e. It sets x.err if the outcomes of the steps contradict the decision in e.
func (x *explainer) run(root atom, e *Explanation) *Step {
	outcome := outcomeOf(e)
	// Find the grant first, because building the steps may exhaust the limits.
	var grant *Grant
	if outcome != OutcomeDenied {
		grant = x.grantOf(x.derive(x.definition(root), 0, outcome))
	}
	s := x.show(root)
	unreached := s.Outcome == OutcomeSkipped && outcome == OutcomeDenied
	if x.err == nil && s.Outcome != outcome && !unreached && !x.isPartial() {
		x.err = fmt.Errorf("%s is %v by Check and %v by its parts", x.w.nameOf(root), outcome, s.Outcome)
	}
	s.Outcome = outcome
	s.Missing = e.Missing
	s.Err = e.Err
	s.Grant = grant
	return s
}

func outcomeOf(e *Explanation) Outcome {
	if e.Err != "" {
		return OutcomeFailed
	}
	return e.Decision.outcome()
}

func (d Decision) outcome() Outcome {
	return [...]Outcome{Denied: OutcomeDenied, Conditional: OutcomeConditional, Allowed: OutcomeAllowed}[d]
}
