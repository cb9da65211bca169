package graph

import (
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// proof has one path that allows each part that an explanation has proved.
//
// The walk says what is allowed. Following any allowed part could lead in a cycle: group a is
// allowed as a member of b, and b as a member of a. So the search looks for a path that does
// not pass through what it is to prove. A path depends only on paths that were found before it.
// A failed search is remembered only until something on its path has been proved.
//
// Short paths are tried first: the search may follow no tuple, then one, two, four, ...
type proof struct {
	proved   map[atom]bool
	branches map[part]proofBranch // of unions, arrows and tuples
	path     map[atom]bool
	deadEnds map[atom]int // those without a path around the path -> how many tuples the search could follow
	tries    int
	nesting  int
}

// proofBranch is the chosen part of several that would do.
type proofBranch struct {
	child int  // of a union
	tuple edge // of an arrow or a relation
}

const (
	maxTries    = 200_000 // relations and permissions that all searches of an explanation enter
	maxNesting  = 5_000   // relations and permissions on one path
	maxFollowed = 4096    // tuples on one path
)

// prove searches with more and more tuples that it may follow. It reports whether it has found
// a path.
func (x *explainer) prove(try func(hops int) bool) bool {
	for hops := 0; ; hops = min(max(1, 2*hops), maxFollowed) {
		before := len(x.proof.proved)
		if try(hops) {
			return true
		}
		clear(x.proof.deadEnds)
		if hops == maxFollowed && len(x.proof.proved) == before || !x.canContinue() {
			return false
		}
	}
}

func (x *explainer) proveAtom(a atom, depth, hops int) bool {
	p := &x.proof
	if p.proved[a] {
		return true
	}
	if hops < 0 || p.path[a] || p.tries >= maxTries || p.nesting >= maxNesting {
		return false
	}
	if with, isDead := p.deadEnds[a]; isDead && with >= hops || !x.decide(a, depth).isAllowed() {
		return false
	}
	p.tries++
	p.nesting++
	p.path[a] = true
	ok := x.w.member(a.program, a.node).truth == allowed || x.provePart(a, x.w.g.programs[a.program].source.Rewrite, depth, hops)
	delete(p.path, a)
	p.nesting--
	if ok {
		p.proved[a] = true
	} else {
		p.deadEnds[a] = hops
	}
	return ok
}

func (x *explainer) provePart(a atom, e schema.Expr, depth, hops int) bool {
	if ref, ok := e.(*schema.Ref); ok {
		return x.proveAtom(x.resolveRef(a, ref), depth, hops)
	}
	at := part{a, e}
	if _, known := x.proof.branches[at]; known {
		return true
	}
	w, ok := x.findBranch(at, depth, hops)
	if ok {
		x.proof.branches[at] = w
	}
	return ok
}

func (x *explainer) findBranch(at part, depth, hops int) (proofBranch, bool) {
	prove := func(e schema.Expr) bool { return x.provePart(at.atom, e, depth, hops) }
	switch e := at.expr.(type) {
	case *schema.Union:
		i := slices.IndexFunc(e.Children, prove)
		return proofBranch{child: i}, i >= 0
	case *schema.Intersection:
		return proofBranch{}, !slices.ContainsFunc(e.Children, func(c schema.Expr) bool { return !prove(c) })
	case *schema.Exclusion:
		return proofBranch{}, prove(e.Base) && x.evaluate(at.atom, e.Minus, depth).isDenied()
	case *schema.Arrow:
		if e.All { // the walk has evaluated it
			return proofBranch{}, x.evaluate(at.atom, e, depth).isAllowed()
		}
		return x.findHop(at, e, depth, hops)
	case *schema.Nil, *schema.Self:
		return proofBranch{}, x.evaluate(at.atom, e, depth).isAllowed()
	}
	return x.findTuple(at, depth, hops)
}

func (x *explainer) findHop(at part, e *schema.Arrow, depth, hops int) (proofBranch, bool) {
	for _, h := range x.w.g.hopsOf(at.program, e) {
		if h.target < 0 || !x.w.canGrant(h.target) || !x.canContinue() {
			continue
		}
		row := x.row(at.node, h.shape)
		for i := range row {
			if f := x.edgeOf(&row[i], h.shape, h.target, depth+1); x.proveTuple(f, hops) {
				return proofBranch{tuple: f}, true
			}
		}
	}
	return proofBranch{}, false
}

// findTuple looks for tuples that name a subject, then for those that name a group that
// contains it, then for any userset.
func (x *explainer) findTuple(at part, depth, hops int) (out proofBranch, ok bool) {
	w := x.w
	shapes := w.g.programs[at.program].shapes
	for i := shapes.from; i < shapes.to && !ok; i++ {
		if w.g.shapes[i].form == userset {
			continue
		}
		x.eachNamed(at.atom, i, func(f edge) {
			if f.bounds.isAllowed() && !ok {
				out, ok = proofBranch{tuple: f}, true
			}
		})
	}
	for i := shapes.from; i < shapes.to && !ok && x.canContinue(); i++ {
		if sh := &w.g.shapes[i]; sh.form == userset && w.canGrant(sh.program) {
			out, ok = x.findMember(at, i, x.deeper(sh.program, depth), hops)
		}
	}
	return out, ok
}

// findMember looks for a tuple that names a userset which allows a subject.
func (x *explainer) findMember(at part, shape int32, depth, hops int) (out proofBranch, ok bool) {
	w := x.w
	sh := &w.g.shapes[shape]
	try := func(s *rowTuple) bool {
		out.tuple = x.edgeOf(s, shape, sh.program, depth)
		return x.proveTuple(out.tuple, hops)
	}
	named := func(n store.ObjectID) bool {
		s, ok := w.rowTupleOf(at.node, sh, n)
		return ok && try(&s)
	}
	for i := range w.subjects {
		if s := &w.subjects[i]; s.Program == sh.program && named(s.ID) {
			return out, true
		}
	}
	if c, ok := w.groupsOf(sh.program); ok {
		ok = slices.ContainsFunc(w.groups.all[c.from:c.to], func(m group) bool { return m.program == sh.program && named(m.node) })
		return out, ok
	}
	row := x.row(at.node, shape)
	for i := range row {
		if try(&row[i]) {
			return out, true
		}
	}
	return out, false
}

// edgeOf returns a tuple with its own value.
func (x *explainer) edgeOf(s *rowTuple, shape, program int32, depth int) edge {
	if x.scanned++; x.scanned%pauseEvery == 0 && x.err == nil { // tuples in memory do not count as reads
		x.err = x.w.pause()
	}
	return edge{rowTuple: s, shape: shape, to: atom{program, s.subject}, depth: depth, bounds: exactly(s.value)}
}

// proveTuple proves the program behind a valid tuple.
func (x *explainer) proveTuple(f edge, hops int) bool {
	return f.bounds.isAllowed() && x.proveAtom(f.to, f.depth, hops-1)
}
