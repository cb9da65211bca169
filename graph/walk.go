package graph

import (
	"context"
	"math"

	"github.com/pemba-authz/pemba/store"
)

// walk evaluates a question from its object. It is complete: with or without the search for
// unions, answers are the same. It is reused and keeps nothing of a question.
type walk struct {
	g          *Graph
	view       store.View
	now        int64
	contextual *contextual // nil = no contextual tuples
	locals     locals
	budget
	subjectSet
	caveats  caveatResults
	groups   membership
	shortcut unionSearch
	memo     memo

	since, until int64 // how long the answer holds
	depth        int
	reusesMemo   bool    // its memo is used for several decisions
	causes       []error // of failed values
	deep         value   // the error of the depth limit, once it was reached
	cycle        value   // the error of a cycle through a negation, once there was one
	solver       *solver // evaluates the question after such a cycle
	reverse      reverseSearch
}

// begin resets w and sets the question. It keeps no reference to r.
func (w *walk) begin(ctx context.Context, g *Graph, v *store.View, r *Resolved) {
	w.g, w.view, w.ctx, w.scheduler, w.limits, w.now = g, *v, ctx, r.Scheduler, r.limits, r.Now
	w.caveats.context, w.contextual = r.Context, nil
	if r.isSpilled {
		w.contextual, w.locals = r.contextual, r.locals
	}
	w.since, w.until = math.MinInt64, math.MaxInt64
	w.steps, w.reads, w.skipped, w.depth, w.caveats.used = 0, 0, 0, 0, false
	w.caveats.time, w.caveats.maxTime = 0, maxCaveatTime
	w.cycle, w.deep, w.solver, w.err = value{}, value{}, nil, nil
	w.memo.reset()
	w.groups.closures, w.groups.all = w.groups.closures[:0], w.groups.all[:0]
	w.reusesMemo, w.shortcut.isOff, w.shortcut.mode = false, false, SearchMode(g.searchMode.Load())
	w.shortcut.targets.Reset(g.subjectKinds)
	w.shortcut.hasTargets = false
	w.schedulePause()
	w.setSubjects(r.Subjects())
}

// eval evaluates rewrite i on object n, with one small function per operator. A union stops at
// allowed, an intersection or exclusion at denied; nothing else may be skipped, so that the
// decision does not depend on the order of the branches. Branches that cannot reach any of the
// subjects are denied without reading tuples.
func (w *walk) eval(i int32, n store.ObjectID) value {
	r := w.g.rewrites[i]
	switch r.op {
	case opNil:
		return value{truth: denied}
	case opSelf:
		return w.self(r.from, n)
	case opMember:
		return w.member(r.from, n)
	case opProbe:
		return w.probe(r.span, n)
	case opMembers:
		return w.members(r.span, n)
	case opCall:
		return w.call(r.from, n)
	case opUnion:
		return w.union(r.span, n)
	case opIntersection:
		return w.intersection(r.span, n)
	case opExclusion:
		return w.exclusion(r.from, r.to, n)
	case opArrow:
		return w.arrow(r.span, n)
	case opAll:
		return w.all(r.span, n)
	}
	panic("graph: eval does not handle an opcode")
}

func (w *walk) union(at span, n store.ObjectID) value {
	out := value{truth: denied}
	for _, k := range w.g.children[at.from:at.to] {
		if !w.reaches(k) {
			continue
		}
		if out = or(out, w.eval(k, n)); out.isSettled() {
			return out
		}
	}
	return out
}

func (w *walk) intersection(at span, n store.ObjectID) value {
	children := w.g.children[at.from:at.to]
	for _, k := range children {
		if !w.reaches(k) {
			return value{truth: denied}
		}
	}
	out := value{truth: allowed}
	for _, k := range children {
		if out = and(out, w.eval(k, n)); out.truth == denied || out.truth == aborted {
			return out
		}
	}
	return out
}

// exclusion evaluates "base and not minus".
func (w *walk) exclusion(base, minus int32, n store.ObjectID) value {
	if !w.reaches(minus) {
		return w.eval(base, n)
	}
	if !w.reaches(base) {
		return value{truth: denied}
	}
	out := w.eval(base, n)
	if out.truth == denied || out.truth == aborted {
		return out
	}
	return and(out, w.negate(minus, n))
}

// negate evaluates "not rewrite i". It must not use entries in progress outside of it,
// because their values may still rise.
func (w *walk) negate(i int32, n store.ObjectID) value {
	if w.solver != nil {
		return w.solver.negate(w, i, n)
	}
	w.memo.stratum++
	v := w.eval(i, n)
	w.memo.stratum--
	return not(v)
}

// self allows the object itself.
func (w *walk) self(typ int32, n store.ObjectID) value {
	for i := range w.subjects {
		if s := &w.subjects[i]; s.Program < 0 && s.Type == typ && s.ID == n {
			return value{truth: allowed}
		}
	}
	return value{truth: denied}
}

// member allows the userset n#program itself: a userset is a member of itself.
func (w *walk) member(program int32, n store.ObjectID) value {
	if w.usersets {
		for i := range w.subjects {
			if s := &w.subjects[i]; s.Program == program && s.ID == n {
				return value{truth: allowed}
			}
		}
	}
	return value{truth: denied}
}

// probe allows the subjects that tuples of n name, directly or by a wildcard.
func (w *walk) probe(shapes span, n store.ObjectID) value {
	out := value{truth: denied}
	for i := shapes.from; i < shapes.to; i++ {
		sh := &w.g.shapes[i]
		if w.isAbsent(n, sh) {
			continue
		}
		if out = or(out, w.probeShape(n, sh)); out.isSettled() {
			break
		}
	}
	return out
}

func (w *walk) probeShape(n store.ObjectID, sh *shape) value {
	out := value{truth: denied}
	w.readMasks()
	for j := range w.subjects {
		s := &w.subjects[j]
		if s.Type != sh.typ || s.Program >= 0 || !w.masks[j].Has(sh.id) {
			continue
		}
		if out = or(out, w.find(n, sh, s.named(sh))); out.isSettled() {
			break
		}
	}
	return out
}

// members allows the members of the usersets that tuples of n name.
func (w *walk) members(shapes span, n store.ObjectID) value {
	out := value{truth: denied}
	for i := shapes.from; i < shapes.to; i++ {
		sh := &w.g.shapes[i]
		if w.isAbsent(n, sh) {
			continue
		}
		if out = or(out, w.named(sh, n)); out.isSettled() {
			return out
		}
		if !w.reaches(w.g.programs[sh.program].body) {
			continue
		}
		if groups, ok := w.groupsOf(sh.program); ok {
			if out = or(out, w.anyGroup(groups, n, sh)); out.isSettled() {
				return out
			}
			continue
		}
		for row := w.row(n, sh); w.next(&row); {
			if out = or(out, w.evalTarget(&row, sh.program)); out.isSettled() {
				return out
			}
		}
	}
	return out
}

// named allows subjects that are usersets and that tuples of n name.
func (w *walk) named(sh *shape, n store.ObjectID) value {
	out := value{truth: denied}
	if !w.usersets {
		return out
	}
	w.readMasks()
	for i := range w.subjects {
		if s := &w.subjects[i]; s.Program == sh.program && w.masks[i].Has(sh.id) {
			if out = or(out, w.find(n, sh, s.ID)); out.isSettled() {
				return out
			}
		}
	}
	return out
}

// arrow allows subjects that have the target on any object of the tupleset.
func (w *walk) arrow(hops span, n store.ObjectID) value {
	out := value{truth: denied}
	for _, h := range w.g.hops[hops.from:hops.to] {
		if h.target < 0 || !w.canGrant(h.target) || w.isAbsent(n, &w.g.shapes[h.shape]) {
			continue
		}
		for row := w.row(n, &w.g.shapes[h.shape]); w.next(&row); {
			if out = or(out, w.evalTarget(&row, h.target)); out.isSettled() {
				return out
			}
		}
	}
	return out
}

// all allows subjects that have the target on every object of the tupleset, which must not be
// empty. A further tuple can take access away, so a cycle must not pass through it, as with
// the right side of an exclusion.
func (w *walk) all(hops span, n store.ObjectID) value {
	out, some := value{truth: allowed}, false
	for _, h := range w.g.hops[hops.from:hops.to] {
		for row := w.row(n, &w.g.shapes[h.shape]); w.next(&row); {
			some = true
			out = and(out, row.value)
			if out.truth != denied && out.truth != aborted {
				out = and(out, w.allTarget(h.target, row.subject))
			}
			if out.truth == denied || out.truth == aborted {
				return out
			}
		}
	}
	if !some {
		return value{truth: denied}
	}
	return out
}

func (w *walk) allTarget(target int32, n store.ObjectID) value {
	if target < 0 || !w.canGrant(target) {
		return value{truth: denied}
	}
	if s := w.solver; s != nil {
		fixed := s.fixed
		s.fixed = true
		v := w.follow(target, n)
		s.fixed = fixed
		return v
	}
	w.memo.stratum++
	v := w.follow(target, n)
	w.memo.stratum--
	return v
}

// evalTarget evaluates a program on the object that row is at. The caveat of the tuple must hold
// as well.
func (w *walk) evalTarget(row *row, program int32) value {
	if row.value.truth == denied || row.value.truth == aborted {
		return row.value
	}
	return and(row.value, w.follow(program, row.subject))
}

// follow evaluates a program on another object, one level deeper.
func (w *walk) follow(program int32, n store.ObjectID) value {
	w.depth++
	v := w.call(program, n)
	w.depth--
	return v
}

// maxNested is the largest number of programs in progress, at any depth limit. It protects
// Go's stack.
const maxNested = 2000

// call evaluates a program on object n.
func (w *walk) call(program int32, n store.ObjectID) value {
	if w.member(program, n).truth == allowed {
		return value{truth: allowed}
	}
	p := &w.g.programs[program]
	if !w.reaches(p.body) {
		return value{truth: denied}
	}
	if p.leaf {
		if w.depth > w.limits.Depth {
			return w.tooDeep()
		}
		w.steps++
		return w.eval(p.body, n)
	}
	if w.solver != nil {
		return w.answerFor(program, n)
	}
	at, isNew := w.memo.entry(program, n)
	if !isNew {
		if v, known := w.lookup(at); known {
			return v
		}
	}
	if w.depth > w.limits.Depth || len(w.memo.stack) >= maxNested {
		return w.tooDeep()
	}
	return w.fixpoint(at)
}
