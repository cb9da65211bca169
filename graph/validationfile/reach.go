package validationfile

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// An atom is one relation or permission of one object.
type atom struct {
	object tuple.Object
	name   string
}

// These limits bound the computation of the subjects of one permission.
const (
	// maxReachWork limits the total work, as counted by reach.spend.
	maxReachWork = 5_000_000
	// maxReachDepth limits the number of atoms on the stack reach.open.
	maxReachDepth = 10_000
	// maxReachNesting limits the recursion depth of reach.expr, in order to bound the size of the call stack.
	maxReachNesting = 2 * maxReachDepth
)

// A reach computes the set of subjects of an atom, by a depth-first search.
//
// It detects cycles as Tarjan's algorithm for strongly connected components does, and solves them by fixpoint
// iteration. The atoms of a cycle begin with empty sets. The first atom of the cycle recomputes them until no
// set changes. Only then are the sets final, and atoms outside the cycle can use them.
type reach struct {
	ctx       context.Context
	evaluator *evaluator
	lowered   *schema.Schema
	sets      map[atom]subjectSet

	// open is the stack of visited atoms whose sets are not final yet.
	open []atom

	// index maps each open atom to its 1-based stack position. The value is 0 if the atom has not been
	// computed yet, and finalIndex if its set is final.
	index map[atom]int

	// low is the smallest index of an open atom on which the current atom depends (Tarjan's lowlink).
	low int

	// nesting is the current recursion depth of reach.expr.
	nesting int

	// changes counts how often any set has changed.
	changes int

	// The work done so far, and the error that stopped the search, if any.
	work int
	err  error
}

// finalIndex is the value of reach.index for an atom whose set is final.
const finalIndex = -1

// reach returns the subjects that have a relation or permission on an object. It fails if the schema has no
// such relation or permission.
func (ev *evaluator) reach(ctx context.Context, target atom) (subjectSet, error) {
	if relationOf(ev.graph.Schema(), target) == nil {
		return nil, fmt.Errorf("type %q has no relation or permission %q", target.object.Type, target.name)
	}
	r := &reach{ctx: ctx, evaluator: ev, lowered: schema.Lower(ev.graph.Schema()), sets: map[atom]subjectSet{}, index: map[atom]int{}}
	subjects := r.visit(target)
	return subjects, r.err
}

// relationOf returns the declaration of an atom's relation or permission, or nil if the schema has none.
func relationOf(s *schema.Schema, target atom) *schema.Relation {
	if d := s.Definition(target.object.Type); d != nil {
		return d.Relation(target.name)
	}
	return nil
}

// visit returns the subjects of an atom. Inside a cycle, the result may still be incomplete.
func (r *reach) visit(current atom) subjectSet {
	if i := r.index[current]; i != 0 {
		if i != finalIndex {
			r.low = min(r.low, i)
		}
		return r.sets[current]
	}

	rel := relationOf(r.lowered, current)
	if rel == nil || !r.spend(nil) {
		return nil
	}

	outerLow := r.low
	r.open = append(r.open, current)
	i := len(r.open)
	r.index[current] = i

	for {
		changesBefore := r.changes
		r.low = i + 1
		if set := r.expr(current, rel.Expr()); !maps.EqualFunc(set, r.sets[current], entry.equal) {
			r.sets[current] = set
			r.changes++
		}

		switch {
		case r.low < i:
			// The atom belongs to a cycle that began at an earlier atom, which will recompute it.
			r.low = min(r.low, outerLow)
			return r.sets[current]
		case r.low > i || r.changes == changesBefore || r.err != nil:
			// The atom is not in a cycle, or the sets of its cycle have stopped changing.
			r.close(i-1, finalIndex)
			r.low = outerLow
			return r.sets[current]
		}

		// The atom begins a cycle whose sets have changed. Compute the cycle again.
		r.close(i, 0)
	}
}

// close truncates r.open to n atoms, and assigns the given index value to each atom that it removes.
func (r *reach) close(n, index int) {
	for _, closed := range r.open[n:] {
		r.index[closed] = index
	}
	r.open = r.open[:n]
}

// spend charges for the work of processing a set, and reports whether the computation may continue.
func (r *reach) spend(set subjectSet) bool {
	r.work++
	for _, e := range set {
		r.work += len(e.via) + len(e.except)
	}
	switch {
	case r.err != nil:
		// Keep the first error.
	case r.work > maxReachWork || len(r.open) > maxReachDepth || r.nesting > maxReachNesting:
		r.err = errors.New("there are too many subjects or paths, or a cycle passes through an exclusion; use assertions instead")
	default:
		r.err = r.ctx.Err()
	}
	return r.err == nil
}

// expr returns the subjects of the expression e, evaluated on the object of the current atom.
func (r *reach) expr(current atom, e schema.Expr) subjectSet {
	r.nesting++
	defer func() { r.nesting-- }()

	via := []string{"<" + current.object.String() + "#" + current.name + ">"}
	var operands []subjectSet
	add := func(set subjectSet) {
		if !r.spend(set) {
			set = nil
		}
		operands = append(operands, set)
	}
	for _, child := range schema.Children(e) {
		add(r.expr(current, child))
	}

	// needsAll is set if a subject must be in all operands, and not just in one of them.
	needsAll := false
	switch e := e.(type) {
	case *schema.Ref:
		return r.visit(atom{current.object, e.Name})
	case *schema.Self:
		return subjectSet{{Type: current.object.Type, ID: current.object.ID}: {via: via}}
	case *schema.Exclusion:
		return operands[0].subtract(operands[1])
	case *schema.Intersection:
		needsAll = true
	case *schema.This:
		for t := range r.evaluator.tuples(current.object, current.name) {
			add(subjectSet{t.Subject: {via: via}}.reachedThrough(t))
			if t.Subject.Relation != "" {
				add(r.visit(atom{t.Subject.Object(), t.Subject.Relation}).reachedThrough(t))
			}
		}
	case *schema.Arrow:
		for t := range r.evaluator.tuples(current.object, e.Tupleset) {
			add(r.visit(atom{t.Subject.Object(), e.Target}).reachedThrough(t))
		}
		needsAll = e.All
	}

	if !needsAll || len(operands) == 0 {
		return union(operands...)
	}
	set := operands[0]
	for _, next := range operands[1:] {
		set = set.intersect(next)
	}
	return set
}
