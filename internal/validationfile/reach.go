package validationfile

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A row is one relation or permission of one object.
type row struct {
	object tuple.Object
	name   string
}

// These limits bound the computation of the subjects of one permission.
const (
	// maxReachWork limits the work that reach.spend counts.
	maxReachWork = 5_000_000
	// maxReachDepth limits the number of rows that are open at the same time.
	maxReachDepth = 10_000
)

// A reach computes which subjects each row reaches, by a depth-first search.
//
// It finds cycles in the way of Tarjan's algorithm for strongly connected components. The rows of a
// cycle begin with empty sets. The first row of the cycle recomputes them until no set changes. Only
// then are the sets final, and rows outside the cycle can use them.
type reach struct {
	ctx       context.Context
	evaluator *evaluator
	sets      map[row]subjectSet

	// open is the stack of the rows that have been visited and whose sets are not final yet.
	open []row

	// index is the position of a row in open, counted from 1. It is 0 for a row that has yet to be
	// computed, and done for a row whose set is final.
	index map[row]int

	// low is the smallest index of an open row on which the current row depends.
	low int

	// changes counts how often any set has changed.
	changes int

	work int
	err  error
}

// done is the value of reach.index for a row whose set is final.
const done = -1

// reach returns the subjects of a row. It fails if the schema has no such relation or permission.
func (w *evaluator) reach(ctx context.Context, at row) (subjectSet, error) {
	if w.relation(at) == nil {
		return nil, fmt.Errorf("type %q has no relation or permission %q", at.object.Type, at.name)
	}
	r := &reach{ctx: ctx, evaluator: w, sets: map[row]subjectSet{}, index: map[row]int{}}
	subjects := r.row(at)
	return subjects, r.err
}

// relation returns the definition of a row's relation or permission, or nil if the schema has none.
func (w *evaluator) relation(at row) *schema.Relation {
	if d := w.graph.Schema().Definition(at.object.Type); d != nil {
		return d.Relation(at.name)
	}
	return nil
}

// row returns the subjects of a row. Inside a cycle, the result may still be incomplete.
func (r *reach) row(at row) subjectSet {
	if i := r.index[at]; i != 0 {
		if i != done {
			r.low = min(r.low, i)
		}
		return r.sets[at]
	}
	rel := r.evaluator.relation(at)
	if rel == nil || !r.spend(nil) {
		return nil
	}
	outer := r.low
	r.open = append(r.open, at)
	i := len(r.open)
	r.index[at] = i
	for {
		before := r.changes
		r.low = i + 1
		if set := r.expr(at, rel.Expr()); !maps.EqualFunc(set, r.sets[at], entry.equal) {
			r.sets[at] = set
			r.changes++
		}
		switch {
		case r.low < i:
			// The row belongs to a cycle that began at an earlier row, which will recompute it.
			r.low = min(r.low, outer)
			return r.sets[at]
		case r.low > i || r.changes == before || r.err != nil:
			// The row is not in a cycle, or the sets of its cycle have stopped changing.
			r.close(i-1, done)
			r.low = outer
			return r.sets[at]
		}
		// The row begins a cycle whose sets have changed. Compute the cycle again.
		r.close(i, 0)
	}
}

// close removes all but the first n rows from open, and sets the index of the removed rows.
func (r *reach) close(n, index int) {
	for _, at := range r.open[n:] {
		r.index[at] = index
	}
	r.open = r.open[:n]
}

// spend counts the work for a set, and reports whether the computation may continue.
func (r *reach) spend(set subjectSet) bool {
	r.work++
	for _, e := range set {
		r.work += len(e.via) + len(e.except)
	}
	switch {
	case r.err != nil:
	case r.work > maxReachWork || len(r.open) > maxReachDepth:
		r.err = errors.New("there are too many subjects or paths, or a cycle passes through an exclusion; use assertions instead")
	default:
		r.err = r.ctx.Err()
	}
	return r.err == nil
}

// expr returns the subjects of the expression e, evaluated for the object of the row at.
func (r *reach) expr(at row, e schema.Expr) subjectSet {
	via := []string{"<" + at.object.String() + "#" + at.name + ">"}
	var operands []subjectSet
	add := func(set subjectSet) {
		if !r.spend(set) {
			set = nil
		}
		operands = append(operands, set)
	}
	for _, child := range schema.Children(e) {
		add(r.expr(at, child))
	}
	needsAll := false
	switch e := e.(type) {
	case *schema.Ref:
		return r.row(row{at.object, e.Name})
	case *schema.Self:
		return subjectSet{{Type: at.object.Type, ID: at.object.ID}: {via: via}}
	case *schema.Exclusion:
		return operands[0].subtract(operands[1])
	case *schema.Intersection:
		needsAll = true
	case *schema.This:
		for t := range r.evaluator.tuples(at.object, at.name) {
			add(subjectSet{t.Subject: {via: via}}.reachedThrough(t))
			if t.Subject.Relation != "" {
				add(r.row(row{t.Subject.Object(), t.Subject.Relation}).reachedThrough(t))
			}
		}
	case *schema.Arrow:
		for t := range r.evaluator.tuples(at.object, e.Tupleset) {
			add(r.row(row{t.Subject.Object(), e.Target}).reachedThrough(t))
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
