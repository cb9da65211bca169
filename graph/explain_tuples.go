package graph

import (
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// tupleSetKey identifies a tuple set: the tuples of one object that have one shape.
type tupleSetKey struct {
	object store.ObjectID
	shape  int32 // index into Graph.shapes
}

// edge is a tuple in an explanation, together with the atom that it leads to.
type edge struct {
	tuple *inspectedTuple
	shape int32 // index into Graph.shapes
	// to is the atom that the tuple leads to. Its program is -1 if the tuple leads nowhere.
	to atom
	// depth is the number of steps from the query's object to the target atom.
	depth int
	// isHop is set if an arrow follows the tuple.
	isHop  bool
	bounds bounds
}

// eachDirect yields the atom's tuples that name a subject, or whose userset could contain a subject. It
// includes tuples that a check ignores, such as expired ones. The read function selects which userset tuples
// are considered.
func (x *explainer) eachDirect(a atom, depth int, read tupleSetReader, yield func(f edge)) {
	w := x.w
	shapes := w.g.programs[a.program].shapes
	for i := shapes.from; i < shapes.to && x.canContinue(); i++ {
		sh := &w.g.shapes[i]
		if sh.form != userset {
			x.eachNamed(a, i, yield)
			continue
		}
		if !w.canGrant(sh.program) {
			continue
		}
		set := read(tupleSetKey{a.object, i}, sh.program)
		for j := range set {
			yield(x.follow(&set[j], i, sh.program, x.usersetDepth(sh.program, depth)))
		}
	}
}

// eachNamed yields the atom's tuples of the given shape that name one of the query's subjects, directly or
// through a wildcard.
func (x *explainer) eachNamed(a atom, shape int32, yield func(f edge)) {
	sh := &x.w.g.shapes[shape]
	seen := map[store.ObjectID]bool{}
	for i := range x.w.subjects {
		s := &x.w.subjects[i]
		id := s.idForShape(sh)
		if s.Type != sh.typ || s.Program >= 0 || seen[id] {
			continue
		}
		seen[id] = true
		if f, ok := x.w.inspectTuple(a.object, sh, id); ok {
			yield(edge{tuple: &f, shape: shape, to: atom{program: -1}, bounds: exactly(f.value)})
		}
	}
}

// eachUserset yields the atom's tuples of the given shape whose userset might match one of the subjects. It
// does not evaluate the usersets, and may yield a tuple twice.
func (x *explainer) eachUserset(a atom, shape int32, depth int, yield func(f edge)) {
	w := x.w
	sh := &w.g.shapes[shape]
	yieldNamed := func(object store.ObjectID) {
		if s, ok := w.inspectTuple(a.object, sh, object); ok {
			yield(x.edgeOf(&s, shape, sh.program, depth))
		}
	}

	for i := range w.subjects {
		if s := &w.subjects[i]; s.Program == sh.program {
			yieldNamed(s.ID)
		}
	}

	if c, ok := w.groupsOf(sh.program); ok {
		for _, m := range w.groups.all[c.from:c.to] {
			if m.program == sh.program {
				yieldNamed(m.object)
			}
		}
		return
	}

	set := x.possibleTuples(tupleSetKey{a.object, shape}, sh.program)
	for i := range set {
		yield(x.edgeOf(&set[i], shape, sh.program, depth))
	}
}

// eachArrow yields the tuples that the arrow e follows from a's object. For .all(), it yields every visible
// tuple. For other arrows, it yields only tuples that can lead to a subject according to the schema. The read
// function selects which tuples are considered.
func (x *explainer) eachArrow(a atom, e *schema.Arrow, depth int, read tupleSetReader, yield func(f edge)) {
	for _, h := range x.w.g.hopsOf(a.program, e) {
		leads := h.target >= 0 && x.w.canGrant(h.target)
		if (!leads && !e.All) || !x.canContinue() {
			continue
		}
		set := read(tupleSetKey{a.object, h.shape}, h.target)
		for i := range set {
			if set[i].isVisible() || !e.All {
				f := x.follow(&set[i], h.shape, h.target, depth+1)
				f.isHop = true
				yield(f)
			}
		}
	}
}

// explainedTupleBytes estimates how much memory an explanation uses per tuple, including the atom that the
// tuple leads to.
const explainedTupleBytes = 256

// tupleSet returns the tuples of the object that have the given shape. It caches the result, so each tuple set
// is read only once.
func (x *explainer) tupleSet(object store.ObjectID, shape int32) []inspectedTuple {
	key := tupleSetKey{object, shape}
	if set, known := x.sets[key]; known {
		return set
	}
	var set []inspectedTuple
	for s := range x.w.inspectTupleSet(object, &x.w.g.shapes[shape]) {
		set = append(set, s)
		x.w.memory.kept += explainedTupleBytes
	}
	// The loop ends early if the walk stops. canContinue records the reason.
	x.canContinue()
	x.sets[key] = set
	return set
}

// edgeOf returns the edge for tuple t. The edge's target is the given program on the tuple's subject. The
// target is not evaluated, so the edge's bounds reflect only the tuple's own caveat and expiry.
func (x *explainer) edgeOf(t *inspectedTuple, shape, program int32, depth int) edge {
	x.scan()
	return edge{tuple: t, shape: shape, to: atom{program, t.subject}, depth: depth, bounds: exactly(t.value)}
}

// scan counts a visit to a cached tuple, and regularly yields to the scheduler. The walk normally yields as
// it charges reads, but cached tuples are not charged.
func (x *explainer) scan() {
	x.scanned++
	if x.scanned%pauseEvery == 0 && x.err == nil {
		x.err = x.w.pause()
	}
}

// follow is like edgeOf, but also evaluates the edge's target and includes the result in the edge's bounds.
func (x *explainer) follow(t *inspectedTuple, shape, program int32, depth int) edge {
	f := x.edgeOf(t, shape, program, depth)
	switch {
	case t.value.truth == denied:
		// The tuple does not count, so its subject need not be evaluated.
	case program < 0:
		f.bounds = exactly(value{truth: denied})
	default:
		f.bounds = f.bounds.and(x.decide(f.to, depth))
	}
	return f
}

// usersetDepth returns the depth at which to evaluate a userset named by a tuple at the given depth. This is
// normally depth+1. As in a check, the depth does not increase if the subject's groups have already been
// collected.
func (x *explainer) usersetDepth(program int32, depth int) int {
	if _, ok := x.w.groupsOf(program); ok {
		return depth
	}
	return depth + 1
}

// topEdges holds the tuples that an explanation shows for a relation or arrow. They are the tuples whose
// values matter most to its outcome.
type topEdges struct {
	edges []edge
	// note is a remark that names the missing tuples that would have mattered.
	note string
	// rest describes the tuples that are left out. It is empty if all are shown.
	rest string
}

// topEdges returns the tuples to show for expr, a subexpression in the atom's definition. Any expression other
// than an arrow selects the atom's own tuples.
func (x *explainer) topEdges(a atom, expr schema.Expr, depth int) *topEdges {
	if t, known := x.tops[part{a, expr}]; known {
		return t
	}

	t := &topEdges{}
	arrow, isArrow := expr.(*schema.Arrow)
	c := chooser{x: x, isMin: isArrow && arrow.All}
	offer := func(read tupleSetReader) {
		if isArrow {
			x.eachArrow(a, arrow, depth, read, c.add)
		} else {
			x.eachDirect(a, depth, read, c.add)
		}
	}

	if c.isMin {
		offer(x.allTuples)
	} else {
		offer(x.firstTuples)
	}
	if !c.isMin && c.n > x.w.g.thresholds.MaxShown {
		// There are too many tuples to show, so start over and offer the most relevant first. Any tuple that
		// none of these readers returns is denied.
		c = chooser{x: x, seen: map[tupleKey]bool{}}
		offer(x.nearTuples)
		offer(x.possibleTuples)
		offer(x.firstTuples)
	}

	if !isArrow {
		t.note = x.absentNote(a, &c)
	} else if c.n == 0 {
		t.note = "no tuple of " + x.w.object(a.object).String() + "#" + arrow.Tupleset
	}
	t.edges, t.rest = c.choose()
	if !x.canContinue() {
		// A tuple that has not been read may still exist.
		t.note = ""
		t.rest = noteReadLimit
	}

	x.tops[part{a, expr}] = t
	return t
}

// chooser selects which tuples an explanation shows, based on their values. Among tuples with equal values,
// it prefers the earliest added.
type chooser struct {
	x *explainer
	// isMin is set for .all(), where the lowest value decides instead of the highest.
	isMin bool
	// seen holds the tuples that have been added, in order to skip duplicates. It is nil if duplicates cannot
	// occur.
	seen map[tupleKey]bool
	// n is the number of tuples seen.
	n int
	// best holds the candidates to show, grouped by truth value. Each group has at most MaxShown tuples.
	best [aborted + 1][]edge
	// counts holds the number of tuples for each Outcome.
	counts [OutcomeAllowed + 1]int
	// shapes lists the shapes of the tuples seen, and named lists their plain subjects.
	shapes []int32
	named  []store.ObjectID
}

func (c *chooser) add(e edge) {
	if c.seen != nil {
		key := tupleKey{tupleSetKey{shape: e.shape}, e.tuple.subject}
		if c.seen[key] {
			return
		}
		c.seen[key] = true
	}

	c.n++
	if l := e.bounds.high.truth; len(c.best[l]) < c.x.w.g.thresholds.MaxShown {
		c.best[l] = append(c.best[l], e)
	}
	c.counts[c.x.outcome(e.bounds)]++

	if n := len(c.shapes); n == 0 || c.shapes[n-1] != e.shape {
		c.shapes = append(c.shapes, e.shape)
	}
	if c.x.w.g.shapes[e.shape].form == plain {
		c.named = append(c.named, e.tuple.subject)
	}
}

// choose returns the tuples to show and a note about the others.
func (c *chooser) choose() (shown []edge, rest string) {
	order := c.best[:]
	if !c.isMin {
		slices.Reverse(order)
	}
	for _, fs := range order {
		shown = append(shown, fs[:min(len(fs), c.x.w.g.thresholds.MaxShown-len(shown))]...)
	}
	if len(shown) == c.n {
		return shown, ""
	}
	for _, f := range shown {
		c.counts[c.x.outcome(f.bounds)]--
	}
	return shown, omittedText(c.counts[:], c.isMin)
}
