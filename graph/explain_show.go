package graph

import (
	"cmp"
	"math"
	"slices"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema"
)

// position is the location of a step in the tree of an explanation.
type position struct {
	// depth counts the tuples that were followed from the root to this step.
	depth int
	// level counts the relations and permissions that enclose the step.
	level int
}

// show builds the tree of steps for root. If the tree exceeds MaxSteps, show rebuilds it with fewer levels,
// so that the omitted steps are the ones farthest from the root. It first tries to shorten only the side
// branches (see isSideBranch).
func (x *explainer) show(root atom) *Step {
	var s *Step
	fits := func(levels, sideLevels int) bool {
		x.stepCount = 0
		x.levels = levels
		x.sideLevels = sideLevels
		x.isTruncated = false
		clear(x.shown)
		s = x.atom(root, position{})
		return x.stepCount < x.w.g.thresholds.MaxSteps
	}

	const unlimited = math.MaxInt32
	for _, sideLevels := range []int{unlimited, 16, 8, 4, 2, 1, 0} {
		if fits(unlimited, sideLevels) {
			return s
		}
	}
	for _, levels := range []int{64, 32, 16, 12, 8, 6, 5, 4, 3, 2, 1} {
		if fits(levels, unlimited) {
			break
		}
	}
	return s
}

// isFull reports whether a step at pos must be shown without its children, because the explanation has too
// many steps or levels.
func (x *explainer) isFull(pos position) bool {
	return x.stepCount >= x.w.g.thresholds.MaxSteps || pos.level >= x.levels
}

// atom explains one relation or permission of one object.
func (x *explainer) atom(a atom, pos position) *Step {
	x.stepCount++
	if x.err == nil {
		x.err = x.w.pause()
	}

	p := &x.w.g.programs[a.program]
	step := &Step{Kind: StepRelation, Object: x.w.object(a.object), Relation: p.name, Text: p.describe()}
	if p.source.IsPermission() {
		step.Kind = StepPermission
	}
	if p.source.IsHelper() {
		step = &Step{Kind: StepArrow, Text: step.Text}
	}

	if x.w.member(a.program, a.object).truth == allowed {
		step.Kind = StepMember
		step.Outcome = OutcomeAllowed
		return step
	}
	if !x.w.canGrant(a.program) {
		return x.unreachable(step)
	}

	b := x.decide(a, pos.depth)
	x.setOutcome(step, b)
	switch {
	case !b.isKnown():
		step.Kind = StepSkipped
		step.Note = noteReadLimit
	case x.inProgress[a]:
		step.Kind = StepCycle
		step.Note = noteCycle
	case x.shown[a]:
		step.Kind = StepSkipped
		step.Note = noteShown
	case step.Outcome == OutcomeFailed && pos.depth > x.w.limits.Depth:
		// The step exceeded the depth limit, so there is nothing below it to show.
	case x.isFull(pos):
		step.Kind = StepSkipped
		step.Note = noteFull
		x.isTruncated = true
	case p.source.IsHelper():
		// A helper program has no name that another step could refer to, so show its arrow in full every
		// time.
		x.explain(step, a, position{depth: pos.depth, level: pos.level + 1})
		if len(step.Children) > 0 {
			return step.Children[0]
		}
	default:
		x.inProgress[a] = true
		x.explain(step, a, position{depth: pos.depth, level: pos.level + 1})
		delete(x.inProgress, a)
		x.shown[a] = true
	}
	return step
}

// explain adds children to s that justify its outcome. s must be the step for the given atom.
func (x *explainer) explain(s *Step, a atom, pos position) {
	e := x.w.g.programs[a.program].source.Rewrite
	switch {
	case !x.decide(a, pos.depth).isAllowed():
		x.confirm(a, x.evaluate(a, e, pos.depth))
	case !x.derive(part{a, e}, pos.depth, OutcomeAllowed).isCertain():
		x.markUnproved(s, a)
		return
	}
	if e == nil {
		x.direct(s, a, nil, pos)
		return
	}
	s.Children = []*Step{x.part(a, e, pos)}
}

// part explains e, a subexpression in the atom's definition.
func (x *explainer) part(a atom, e schema.Expr, pos position) *Step {
	if ref, ok := e.(*schema.Ref); ok {
		return x.atom(x.resolveRef(a, ref), pos)
	}

	x.stepCount++
	s := &Step{Text: clip(schema.PrintExpr(e))}
	x.setOutcome(s, x.evaluatePart(a, e, pos))

	// explainer.atom stops descending at MaxSteps. This second limit cuts off a single huge expression.
	if x.stepCount >= 2*x.w.g.thresholds.MaxSteps {
		s.Kind = StepSkipped
		s.Note = noteFull
		x.isTruncated = true
		return s
	}

	switch e := e.(type) {
	case *schema.Nil:
		s.Kind = StepNil
	case *schema.Self:
		s.Kind = StepSelf
	case *schema.Union:
		s.Kind = StepUnion
		x.union(s, a, e, pos)
	case *schema.Intersection:
		s.Kind = StepIntersection
		x.children(s, a, e.Children, pos)
	case *schema.Exclusion:
		s.Kind = StepExclusion
		x.exclusion(s, a, e, pos)
	case *schema.Arrow:
		x.arrow(s, a, e, pos)
	default:
		s.Kind = StepUnion
		x.direct(s, a, e, pos)
	}
	return s
}

// evaluatePart returns the value of an expression in a's definition. If a derivation already proves that the
// expression is allowed, it skips the evaluation.
func (x *explainer) evaluatePart(a atom, e schema.Expr, pos position) bounds {
	if x.derived[part{a, e}].isCertain() {
		return exactly(value{truth: allowed})
	}
	return x.evaluate(a, e, pos.depth)
}

// provedBranch returns the operand or tuple through which e allows the subjects. It returns false if e does
// not allow them, or if no path was found.
func (x *explainer) provedBranch(a atom, e schema.Expr, pos position) (branch, bool) {
	if x.evaluatePart(a, e, pos).isAllowed() {
		if d := x.derive(part{a, e}, pos.depth, OutcomeAllowed); d.isCertain() {
			return d.branch, true
		}
	}
	return branch{}, false
}

// children adds a step for each operand to s.
func (x *explainer) children(s *Step, a atom, operands []schema.Expr, pos position) {
	for _, e := range operands {
		child := x.part(a, e, pos)
		s.Children = append(s.Children, child)
		x.addGrant(s, child, part{a, e}, pos.depth)
	}
}

// addGrant shows partial progress toward access. If the parent is an intersection, exclusion or .all() that
// the subjects do not satisfy, addGrant sets operand.Grant to show how they satisfy this one operand. Denied
// and skipped operands get no grant. p is the operand's expression.
func (x *explainer) addGrant(parent, operand *Step, p part, depth int) {
	needsAll := parent.Kind == StepIntersection || parent.Kind == StepExclusion || parent.Kind == StepAll
	if !needsAll || parent.Outcome == OutcomeAllowed || operand.Outcome <= OutcomeDenied {
		return
	}
	var d *derivation
	if x.work <= x.w.g.thresholds.MaxPathWork {
		d = x.derive(p, depth, operand.Outcome)
	}
	operand.Grant = x.grantOf(d)
}

// union explains a union. If an operand allows the subjects, only that operand is shown. Otherwise all are.
func (x *explainer) union(s *Step, a atom, e *schema.Union, pos position) {
	if branch, ok := x.provedBranch(a, e, pos); ok {
		x.children(s, a, e.Children[branch.child:branch.child+1], pos)
		return
	}
	x.children(s, a, e.Children, pos)
}

// exclusion explains both sides of e. It skips the right side if the base is denied.
func (x *explainer) exclusion(s *Step, a atom, e *schema.Exclusion, pos position) {
	if !x.evaluatePart(a, e.Base, pos).isDenied() {
		x.children(s, a, []schema.Expr{e.Base, e.Subtract}, pos)
		return
	}
	x.stepCount++
	minus := &Step{Kind: StepSkipped, Text: clip(schema.PrintExpr(e.Subtract)), Note: "not evaluated: there is nothing to subtract from"}
	s.Children = []*Step{x.part(a, e.Base, pos), minus}
}

// arrow explains an arrow. If a tuple allows the subjects, only that tuple is shown. Otherwise, and for
// .all(), the most relevant tuples are.
func (x *explainer) arrow(s *Step, a atom, e *schema.Arrow, pos position) {
	s.Kind = StepArrow
	if e.All {
		s.Kind = StepAll
	}
	if !slices.ContainsFunc(x.w.g.hopsOf(a.program, e), func(h hop) bool { return h.target >= 0 && x.w.canGrant(h.target) }) {
		x.unreachable(s)
		return
	}
	if branch, ok := x.provedBranch(a, e, pos); ok && !e.All {
		s.Children = []*Step{x.tuple(a, &branch.tuple.edge, pos)}
		return
	}
	x.tuples(s, a, e, pos)
}

// direct explains the tuples of a relation. It shows one tuple that allows the subjects, or else the
// most relevant tuples.
func (x *explainer) direct(s *Step, a atom, e schema.Expr, pos position) {
	if branch, ok := x.provedBranch(a, e, pos); ok {
		s.Children = []*Step{x.tuple(a, &branch.tuple.edge, pos)}
		return
	}
	x.tuples(s, a, e, pos)
}

// tuples explains the most important tuples of a relation or arrow.
func (x *explainer) tuples(s *Step, a atom, e schema.Expr, pos position) {
	t := x.topEdges(a, e, pos.depth)
	s.Note = cmp.Or(s.Note, t.note)

	for i := range t.edges {
		f := &t.edges[i]
		below := pos
		if sideLevel := x.levels - x.sideLevels; sideLevel > pos.level && s.Kind != StepAll && x.isSideBranch(t, f) {
			below.level = sideLevel
		}

		child := x.tuple(a, f, below)
		s.Children = append(s.Children, child)
		if len(child.Children) > 0 {
			x.addGrant(s, child.Children[0], x.definition(f.to), f.depth)
		}
	}

	if t.rest != "" {
		x.isTruncated = true
		x.stepCount++
		s.Children = append(s.Children, &Step{Kind: StepSkipped, Note: t.rest})
	}
}

// tuple returns the step for the tuple in e. If the tuple is followed, the step has a child that explains
// where it leads.
func (x *explainer) tuple(a atom, e *edge, pos position) *Step {
	x.stepCount++
	s := x.tupleStep(a, e, e.bounds)
	switch {
	case !e.tuple.isVisible() || e.tuple.value.truth == denied:
		// The tuple is ignored or its caveat is false, so it is not followed.
	case e.to.program >= 0:
		s.Children = []*Step{x.atom(e.to, position{depth: e.depth, level: pos.level})}
	case e.isHop:
		s.Note = s.Tuple.Subject.Type + " has no such relation or permission"
	}
	return s
}

// tupleStep returns a childless step for the tuple in e, with the outcome given by b.
func (x *explainer) tupleStep(a atom, e *edge, b bounds) *Step {
	sh := &x.w.g.shapes[e.shape]
	s := &Step{Kind: StepTuple, Tuple: x.w.tupleOf(a.object, sh, e.tuple), Contextual: e.tuple.contextual != nil, Expired: e.tuple.expired}
	x.setOutcome(s, b)
	if !e.tuple.isVisible() {
		s.Note = "ignored, because the schema does not allow this tuple"
		if s.Expired {
			s.Note = "expired: it is " + unixnano.Format(x.w.now)
		}
		return s
	}
	if s.Tuple.Caveat != "" {
		s.Caveat = x.caveat(sh, s.Tuple, e.tuple)
	}
	return s
}

// setOutcome sets the outcome of s from b, together with the missing parameters or the error.
func (x *explainer) setOutcome(s *Step, b bounds) {
	s.Outcome = x.outcome(b)
	switch {
	case s.Outcome == OutcomeSkipped:
		s.Note = noteReadLimit
	case s.Outcome == OutcomeConditional:
		s.Missing = x.w.missing(b.low.missing)
	case s.Outcome != OutcomeFailed:
		// The other outcomes have no details.
	case b.isUndecided():
		s.Err = x.w.causes[b.cycle-1].Error()
	case b.low.truth == conditional:
		// A conditional value counts as failed only if the depth limit has cut off one of its branches.
		s.Err = x.w.causes[x.w.deep.cause].Error()
	default:
		s.Err = reasonOf(x.w.causes[b.low.cause])
	}
}

// outcome returns the outcome for a value.
func (x *explainer) outcome(b bounds) Outcome {
	switch {
	case !b.isKnown():
		return OutcomeSkipped
	case b.isUndecided() || (b.low.truth == conditional && b.low.limit):
		return OutcomeFailed
	}
	return [...]Outcome{denied: OutcomeDenied, conditional: OutcomeConditional, failed: OutcomeFailed, allowed: OutcomeAllowed}[b.low.truth]
}
