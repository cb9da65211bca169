package graph

import (
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// proof holds the paths that an explanation has found to show why something is allowed.
//
// The walk tells which atoms are allowed, but simply following allowed atoms could go in a circle: group a
// is allowed through group b, and b through a. So a depth-first search looks for a path that does not
// revisit an atom. A path builds only on paths that were found before it. To find short paths first, the
// search is repeated with a growing limit on the tuples that it may follow: 0, 1, 2, 4 and so on.
type proof struct {
	// proved holds the atoms for which a path has been found.
	proved map[atom]bool
	// branches holds the branch that the path takes in each expression that has been proved.
	branches map[part]proofBranch
	// path holds the atoms on the current path of the search.
	path map[atom]bool
	// deadEnds maps each atom at which the current search has failed to the number of tuples that it
	// was allowed to follow from there.
	deadEnds map[atom]int
	// tries and nesting count towards maxTries and maxNesting.
	tries   int
	nesting int
}

// proofBranch is the alternative that a path takes where several could allow the subjects.
type proofBranch struct {
	// child is the index of the chosen operand of a union.
	child int
	// tuple is the chosen tuple of an arrow or a relation.
	tuple edge
}

const (
	// maxTries limits the atoms that all searches of one explanation may enter.
	maxTries = 200_000
	// maxNesting limits the atoms on one path.
	maxNesting = 5_000
	// maxFollowed limits the tuples on one path.
	maxFollowed = 4096
)

// prove calls try with a growing limit on the tuples to follow, and reports whether it has found a path.
func (x *explainer) prove(try func(hops int) bool) bool {
	for hops := 0; ; hops = min(max(1, 2*hops), maxFollowed) {
		before := len(x.proof.proved)
		if try(hops) {
			return true
		}
		clear(x.proof.deadEnds)
		isExhausted := hops == maxFollowed && len(x.proof.proved) == before
		if isExhausted || !x.canContinue() {
			return false
		}
	}
}

// proveAtom searches for a path that allows a and follows at most hops tuples. depth is the distance of a
// from the question's object.
func (x *explainer) proveAtom(a atom, depth, hops int) bool {
	p := &x.proof
	if p.proved[a] {
		return true
	}
	if hops < 0 || p.path[a] || p.tries >= maxTries || p.nesting >= maxNesting {
		return false
	}
	if triedHops, isDead := p.deadEnds[a]; isDead && triedHops >= hops {
		return false
	}
	if !x.decide(a, depth).isAllowed() {
		return false
	}
	p.tries++
	p.nesting++
	p.path[a] = true
	ok := x.w.member(a.program, a.object).truth == allowed || x.provePart(a, x.w.g.programs[a.program].source.Rewrite, depth, hops)
	delete(p.path, a)
	p.nesting--
	if ok {
		p.proved[a] = true
	} else {
		p.deadEnds[a] = hops
	}
	return ok
}

// provePart searches for a path that allows e, an expression in the definition of a, and records the
// branch that the path takes.
func (x *explainer) provePart(a atom, e schema.Expr, depth, hops int) bool {
	if ref, ok := e.(*schema.Ref); ok {
		return x.proveAtom(x.resolveRef(a, ref), depth, hops)
	}
	key := part{a, e}
	if _, known := x.proof.branches[key]; known {
		return true
	}
	branch, ok := x.findBranch(key, depth, hops)
	if ok {
		x.proof.branches[key] = branch
	}
	return ok
}

// findBranch searches for a path that allows p, and returns the operand or the tuple that it takes.
func (x *explainer) findBranch(p part, depth, hops int) (proofBranch, bool) {
	prove := func(e schema.Expr) bool { return x.provePart(p.atom, e, depth, hops) }
	switch e := p.expr.(type) {
	case *schema.Union:
		i := slices.IndexFunc(e.Children, prove)
		return proofBranch{child: i}, i >= 0
	case *schema.Intersection:
		return proofBranch{}, !slices.ContainsFunc(e.Children, func(c schema.Expr) bool { return !prove(c) })
	case *schema.Exclusion:
		return proofBranch{}, prove(e.Base) && x.evaluate(p.atom, e.Minus, depth).isDenied()
	case *schema.Arrow:
		if e.All {
			// All tuples take part, so there is no branch to choose.
			return proofBranch{}, x.evaluate(p.atom, e, depth).isAllowed()
		}
		return x.findHop(p, e, depth, hops)
	case *schema.Nil, *schema.Self:
		return proofBranch{}, x.evaluate(p.atom, e, depth).isAllowed()
	}
	return x.findTuple(p, depth, hops)
}

// findHop looks for a tuple over which the arrow e leads to an atom that can be proved.
func (x *explainer) findHop(p part, e *schema.Arrow, depth, hops int) (proofBranch, bool) {
	for _, h := range x.w.g.hopsOf(p.program, e) {
		if h.target < 0 || !x.w.canGrant(h.target) || !x.canContinue() {
			continue
		}
		row := x.row(p.object, h.shape)
		for i := range row {
			if f := x.edgeOf(&row[i], h.shape, h.target, depth+1); x.proveTuple(f, hops) {
				return proofBranch{tuple: f}, true
			}
		}
	}
	return proofBranch{}, false
}

// findTuple looks for a tuple of a relation that allows the subjects. It prefers tuples that name a subject
// or its wildcard to tuples that name a userset.
func (x *explainer) findTuple(p part, depth, hops int) (out proofBranch, ok bool) {
	w := x.w
	shapes := w.g.programs[p.program].shapes
	for i := shapes.from; i < shapes.to && !ok; i++ {
		if w.g.shapes[i].form == userset {
			continue
		}
		x.eachNamed(p.atom, i, func(f edge) {
			if f.bounds.isAllowed() && !ok {
				out, ok = proofBranch{tuple: f}, true
			}
		})
	}
	for i := shapes.from; i < shapes.to && !ok && x.canContinue(); i++ {
		if sh := &w.g.shapes[i]; sh.form == userset && w.canGrant(sh.program) {
			ok = x.findMember(p.atom, i, x.usersetDepth(sh.program, depth), func(f edge) bool {
				out.tuple = f
				return x.proveTuple(f, hops)
			})
		}
	}
	return out, ok
}

// findMember offers the tuples of a with the given shape whose userset may be one of the subjects or contain one.
// It stops at the first that accept returns true for, and reports whether there was one.
func (x *explainer) findMember(a atom, shape int32, depth int, accept func(f edge) bool) bool {
	w := x.w
	sh := &w.g.shapes[shape]
	try := func(s *rowTuple) bool { return accept(x.edgeOf(s, shape, sh.program, depth)) }
	named := func(n store.ObjectID) bool {
		s, ok := w.rowTupleOf(a.object, sh, n)
		return ok && try(&s)
	}
	for i := range w.subjects {
		if s := &w.subjects[i]; s.Program == sh.program && named(s.ID) {
			return true
		}
	}
	if c, ok := w.groupsOf(sh.program); ok {
		return slices.ContainsFunc(w.groups.all[c.from:c.to], func(m group) bool { return m.program == sh.program && named(m.object) })
	}
	row := x.row(a.object, shape)
	for i := range row {
		if try(&row[i]) {
			return true
		}
	}
	return false
}

// edgeOf returns the edge from tuple s to program on its subject. The bounds of the edge are those of the
// tuple alone.
func (x *explainer) edgeOf(s *rowTuple, shape, program int32, depth int) edge {
	x.scan()
	return edge{rowTuple: s, shape: shape, to: atom{program, s.subject}, depth: depth, bounds: exactly(s.value)}
}

// scan accounts for work on cached tuples. They do not count as reads, so the walk would never pause for them.
func (x *explainer) scan() {
	x.scanned++
	if x.scanned%pauseEvery == 0 && x.err == nil {
		x.err = x.w.pause()
	}
}

// proveTuple reports whether the tuple of f counts, and a path is found for the atom that it leads to.
func (x *explainer) proveTuple(f edge, hops int) bool {
	return f.bounds.isAllowed() && x.proveAtom(f.to, f.depth, hops-1)
}
