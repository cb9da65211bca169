package graph

import (
	"slices"

	"github.com/pemba-authz/pemba/schema"
)

// pathSearch finds the paths of tuples by which an expression allows the subjects. Explain asks it for one
// derivation, and Grants asks it for several.
//
// Enumerating paths would take exponential time: groups that all contain each other have few tuples but very
// many paths. So the search works in two directions:
//
//   - It expands expressions breadth first, from the object toward the subjects, and skips the atoms that
//     the walk denies. Each expression is expanded once, and becomes a vertex.
//   - It propagates derivations back from each vertex to the vertices that use it. A derivation builds only
//     on earlier derivations, so it is never circular.
//
// A vertex keeps only its best derivations, so the work grows with the number of tuples, not with the number
// of paths.
type pathSearch struct {
	*explainer
	// limit is the number of derivations that a vertex keeps.
	limit int
	// maxWork is the value of explainer.work at which the search stops.
	maxWork  int
	vertices map[part]*vertex
	// These fields hold the vertices that are waiting to be expanded. The operands stack has the vertices on
	// the current object, and is emptied first. The queue has the vertices that are one tuple farther away.
	operands, queue []*vertex
	// pending holds the derivations that have not been propagated yet, oldest first.
	pending []pendingDerivation
	// hasMore is true if a derivation was dropped because of a limit.
	hasMore bool
}

// A vertex is a node of a path search. It collects the best derivations of one expression. Intersections also
// use intermediate vertices, which combine some of the operands and have no expression of their own.
type vertex struct {
	part
	// depth is the distance of the expression's object from the query's object.
	depth      int
	isExpanded bool
	// best is sorted by compareDerivations.
	best []*derivation
	uses []use
}

// A use is an edge of a path search. It leads from a vertex to a vertex that depends on it, and describes how
// to extend a derivation along the way.
type use struct {
	by     *vertex
	branch branch
	// doubt is the uncertainty that this edge adds, from the branch's tuple or from the right side of an
	// exclusion.
	doubt doubt
	// ban is the right side of an exclusion. It is nil if there is no exclusion or its right side is denied.
	ban *ban
	// other is the second operand of an intersection.
	other *vertex
}

// pendingDerivation is a derivation that a vertex has accepted but not yet propagated to the vertices that
// use it.
type pendingDerivation struct {
	vertex     *vertex
	derivation *derivation
}

const (
	// grantWork is the cost of comparing a path with a vertex's existing paths. The unit is a basic
	// operation, such as creating a vertex or adding an edge.
	grantWork = 20
	// searchBytes estimates the memory of a vertex, a use, a link or a derivation.
	searchBytes = 128
)

// derive returns a short derivation that explains why p has the given outcome. The outcome must not be
// OutcomeDenied. If derive runs into a limit, it returns a less certain derivation, or nil.
func (x *explainer) derive(p part, depth int, outcome Outcome) *derivation {
	if d, known := x.derived[p]; known {
		return d
	}
	s := &pathSearch{explainer: x, limit: 1, maxWork: x.w.g.thresholds.MaxPathWork, vertices: map[part]*vertex{}}
	root := s.vertexOf(p, depth)
	enough := [...]doubt{OutcomeAllowed: noDoubt, OutcomeFailed: byFailure, OutcomeConditional: byContext}[outcome]
	s.run(root, func() bool { return len(root.best) > 0 && root.best[0].doubt <= enough })
	x.derived[p] = nil
	if len(root.best) > 0 {
		x.derived[p] = root.best[0]
	}
	return x.derived[p]
}

// deriveAll returns at most limit derivations of p, in order from best to worst, and reports whether there
// may be more. The caller passes in one derivation that it got from derive, so the result is never empty even
// if the search ends early.
func (x *explainer) deriveAll(p part, first *derivation, limit int) (list []*derivation, hasMore bool) {
	// Keep at least two derivations, because a search that keeps only one cannot tell whether there are more.
	s := &pathSearch{explainer: x, limit: max(limit, 2), maxWork: x.work + x.w.g.thresholds.MaxGrantWork, vertices: map[part]*vertex{}}
	root := s.vertexOf(p, 0)
	root.best = []*derivation{first}
	s.run(root, func() bool { return false })
	hasMore = s.hasMore || len(root.best) > limit || !s.hasWork() || !x.canContinue()
	return root.best[:min(limit, len(root.best))], hasMore
}

// run searches from root until isDone reports true, nothing is left to do, or a limit is reached.
func (s *pathSearch) run(root *vertex, isDone func() bool) {
	s.queue = []*vertex{root}
	for s.hasWork() && !isDone() {
		switch {
		case len(s.pending) > 0:
			n := s.pending[0]
			s.pending = s.pending[1:]
			s.propagate(n)
		case !s.canContinue():
			return
		case len(s.operands) > 0:
			v := s.operands[len(s.operands)-1]
			s.operands = s.operands[:len(s.operands)-1]
			s.expand(v)
		case len(s.queue) > 0:
			v := s.queue[0]
			s.queue = s.queue[1:]
			s.expand(v)
		default:
			return
		}
	}
}

func (s *pathSearch) hasWork() bool { return s.work <= s.maxWork && s.err == nil }

// spend charges the search for one unit of work, and for keeping the given number of values in memory.
func (s *pathSearch) spend(values int) {
	s.work++
	s.w.memory.kept += values * searchBytes
	s.scan()
}

// definition returns the top-level expression of an atom.
func (x *explainer) definition(a atom) part {
	return part{a, x.w.g.programs[a.program].source.Rewrite}
}

func (s *pathSearch) vertexOf(p part, depth int) *vertex {
	v := s.vertices[p]
	if v == nil {
		s.spend(1)
		v = &vertex{part: p, depth: depth}
		s.vertices[p] = v
	}
	v.depth = min(v.depth, depth)
	return v
}

// expand connects v to the vertices that it depends on. It also offers v any derivations that need no other
// vertex, such as a tuple that names a subject.
func (s *pathSearch) expand(v *vertex) {
	if v.isExpanded {
		return
	}
	v.isExpanded = true

	if d := s.derived[v.part]; s.limit == 1 && d.isCertain() {
		s.offer(v, d)
		return
	}
	if v.part == s.definition(v.atom) && !s.enter(v) {
		return
	}

	// The operands are reversed on the stack, so that they are expanded in the order of the schema.
	defer func(n int) { slices.Reverse(s.operands[n:]) }(len(s.operands))
	switch e := v.expr.(type) {
	case *schema.Ref:
		s.connect(s.operand(s.definition(s.resolveRef(v.atom, e)), v.depth), use{by: v})
	case *schema.Nil, *schema.Self:
		if s.evaluate(v.atom, e, v.depth).isAllowed() {
			s.apply(use{by: v}, emptyDerivation(noDoubt))
		}
	case *schema.Union:
		for i, child := range e.Children {
			s.connect(s.operand(part{v.atom, child}, v.depth), use{by: v, branch: branch{child: i}})
		}
	case *schema.Intersection:
		s.expandIntersection(v, e)
	case *schema.Exclusion:
		s.expandExclusion(v, e)
	case *schema.Arrow:
		if e.All {
			s.expandAll(v, e)
		} else {
			s.expandArrow(v, e)
		}
	default: // *schema.This or nil
		s.expandRelation(v)
	}
}

// enter reports whether the search must expand v, the top-level vertex of an atom. There is no need to expand
// an atom that is denied, is itself a subject of the query, or lies beyond the depth limit. In the last two
// cases, enter ends the path at v.
func (s *pathSearch) enter(v *vertex) bool {
	if s.w.member(v.program, v.object).truth == allowed {
		s.apply(use{by: v}, emptyDerivation(noDoubt))
		return false
	}
	if !s.w.canGrant(v.program) {
		return false
	}
	outcome := s.outcome(s.decide(v.atom, v.depth))
	if outcome == OutcomeFailed && v.depth > s.w.limits.Depth {
		s.apply(use{by: v}, emptyDerivation(byFailure))
		return false
	}
	return outcome > OutcomeDenied
}

// operand returns the vertex of an expression on the current object, and schedules its expansion.
func (s *pathSearch) operand(p part, depth int) *vertex {
	v := s.vertexOf(p, depth)
	s.operands = append(s.operands, v)
	return v
}

func (s *pathSearch) expandIntersection(v *vertex, e *schema.Intersection) {
	// Skip a denied intersection, which has no grants. Searching it could hit a limit, and the search would
	// then wrongly report that there are more grants.
	if s.limit > 1 && s.evaluate(v.atom, e, v.depth).isDenied() {
		return
	}
	var operands []*vertex
	for _, child := range e.Children {
		operands = append(operands, s.operand(part{v.atom, child}, v.depth))
	}
	s.intersect(v, operands)
}

func (s *pathSearch) expandExclusion(v *vertex, e *schema.Exclusion) {
	minus := s.evaluate(v.atom, e.Subtract, v.depth)
	spared := s.outcome(minus.not())
	if spared <= OutcomeDenied {
		return
	}
	u := use{by: v, doubt: s.doubtOf(minus.not())}
	if spared != OutcomeAllowed {
		u.ban = &ban{part{v.atom, e.Subtract}, v.depth, s.outcome(minus)}
	}
	s.connect(s.operand(part{v.atom, e.Base}, v.depth), u)
}

func (s *pathSearch) expandAll(v *vertex, e *schema.Arrow) {
	if s.outcome(s.evaluate(v.atom, e, v.depth)) <= OutcomeDenied {
		return
	}
	var operands []*vertex
	s.eachArrow(v.atom, e, v.depth, s.allTuples, func(ed edge) {
		s.spend(1)
		operand := &vertex{}
		s.connectTuple(operand, v.atom, ed)
		operands = append(operands, operand)
	})
	s.intersect(v, operands)
}

func (s *pathSearch) expandArrow(v *vertex, e *schema.Arrow) {
	for _, h := range s.w.g.hopsOf(v.program, e) {
		if h.target < 0 || !s.w.canGrant(h.target) || !s.canContinue() {
			continue
		}
		set := s.possibleTuples(tupleSetKey{v.object, h.shape}, h.target)
		for i := range set {
			s.connectTuple(v, v.atom, s.edgeOf(&set[i], h.shape, h.target, v.depth+1))
		}
	}
}

// expandRelation expands the vertex of a stored relation. It starts with the tuples that name a subject or
// its wildcard, and skips the usersets if one of those tuples already completes the search.
func (s *pathSearch) expandRelation(v *vertex) {
	connect := func(e edge) { s.connectTuple(v, v.atom, e) }
	shapes := s.w.g.programs[v.program].shapes
	for i := shapes.from; i < shapes.to; i++ {
		if s.w.g.shapes[i].form != userset {
			s.eachNamed(v.atom, i, connect)
		}
	}
	if s.limit == 1 && s.derived[v.part].isCertain() {
		return
	}
	for i := shapes.from; i < shapes.to && s.canContinue(); i++ {
		if sh := &s.w.g.shapes[i]; sh.form == userset && s.w.canGrant(sh.program) {
			s.eachUserset(v.atom, i, s.usersetDepth(sh.program, v.depth), connect)
		}
	}
}

// connectTuple connects v to the atom that the edge e leads to. The edge must start at the given atom. Tuples
// that a check would ignore are skipped.
func (s *pathSearch) connectTuple(v *vertex, a atom, e edge) {
	s.work++
	own := exactly(e.tuple.value)
	if s.outcome(own) <= OutcomeDenied || !s.hasWork() {
		return
	}
	u := use{by: v, branch: branch{tuple: &pathTuple{a, e}}, doubt: s.doubtOf(own)}
	if e.to.program < 0 {
		s.apply(u, emptyDerivation(noDoubt))
		return
	}
	below := s.vertexOf(s.definition(e.to), e.depth)
	s.queue = append(s.queue, below)
	s.connect(below, u)
}

// intersect connects v to all operands, so that each derivation of v combines one derivation from each
// operand. It joins the operands pairwise, through intermediate vertices.
func (s *pathSearch) intersect(v *vertex, operands []*vertex) {
	if len(operands) == 0 {
		return
	}
	left := operands[0]
	for _, right := range operands[1:] {
		both := &vertex{}
		s.connect(left, use{by: both, other: right})
		s.connect(right, use{by: both, other: left, branch: branch{child: 1}})
		left = both
	}
	s.connect(left, use{by: v})
}

// connect adds u as an outgoing edge of v, and propagates v's existing derivations along it.
func (s *pathSearch) connect(v *vertex, u use) {
	s.spend(1)
	v.uses = append(v.uses, u)
	for _, d := range slices.Clone(v.best) {
		s.apply(u, d)
	}
	// A cycle through .all() would never produce a derivation, because each atom in it waits for the next.
	// Break the cycle by ending the path when it returns to an undecided atom.
	if b := s.known[s.values[v.atom]]; v.isExpanded && b.isUndecided() && v.part == s.definition(v.atom) {
		s.apply(u, emptyDerivation(s.doubtOf(b)))
	}
}

// propagate passes a new derivation to all uses of its vertex, unless better derivations have already
// replaced it.
func (s *pathSearch) propagate(pending pendingDerivation) {
	if !slices.Contains(pending.vertex.best, pending.derivation) {
		return
	}
	for _, u := range pending.vertex.uses {
		s.apply(u, pending.derivation)
	}
}

// apply extends d along the edge u, and offers the resulting derivations to the vertex u.by.
func (s *pathSearch) apply(u use, d *derivation) {
	switch {
	case !s.hasWork(), s.limit == 1 && len(u.by.best) > 0 && u.by.best[0].doubt == noDoubt:
		// The work limit is reached, or the vertex already has the one certain derivation that it needs.
	case u.other == nil:
		s.offer(u.by, s.extend(d, u))
	default:
		for _, other := range u.other.best {
			// The paths are kept in the order of the operands.
			if u.branch.child == 0 {
				s.offer(u.by, s.join(d, other))
			} else {
				s.offer(u.by, s.join(other, d))
			}
		}
	}
}

// offer adds d to the derivations of v if it is among the best.
func (s *pathSearch) offer(v *vertex, d *derivation) {
	s.spend(0)
	switch {
	case s.limit > 1:
		if !s.insert(v, d) {
			return
		}
	case len(v.best) > 0 && v.best[0].doubt <= d.doubt:
		// Keep the earlier derivation. It is at least as certain, and about as short because the search is
		// breadth first.
		return
	default:
		v.best = []*derivation{d}
		if d.isCertain() && v.isExpanded {
			s.derived[v.part] = d
		}
	}

	s.spend(1)
	s.pending = append(s.pending, pendingDerivation{v, d})
}

// insert adds d to the sorted derivations of v, and reports whether it is new and among the best.
func (s *pathSearch) insert(v *vertex, d *derivation) bool {
	s.work += grantWork * len(d.paths)
	if slices.ContainsFunc(v.best, d.implies) || (v.isExpanded && s.buildsOn(d, v.part)) {
		return false
	}
	v.best = slices.DeleteFunc(v.best, func(other *derivation) bool { return other.implies(d) })
	v.best = append(v.best, d)
	slices.SortStableFunc(v.best, compareDerivations)
	if len(v.best) > s.limit {
		v.best = v.best[:s.limit]
		s.hasMore = true
	}
	return slices.Contains(v.best, d)
}

// buildsOn reports whether d depends, directly or indirectly, on a derivation of p.
func (s *pathSearch) buildsOn(d *derivation, p part) bool {
	s.marks++
	for stack := []*derivation{d}; len(stack) > 0; {
		s.spend(0)
		top := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		for _, below := range top.below {
			if below == nil || below.mark == s.marks {
				continue
			}
			if below.of == p {
				return true
			}
			below.mark = s.marks
			stack = append(stack, below)
		}
	}
	return false
}
