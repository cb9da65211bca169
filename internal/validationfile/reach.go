package validationfile

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// row is one relation or permission of one object.
type row struct {
	object tuple.Object
	name   string
}

// Limits on computing the subjects of one permission.
const (
	maxReachWork  = 5_000_000 // entries of all sets, with their relations
	maxReachDepth = 10_000
)

// reach computes the subjects of rows. The rows of a cycle begin with empty sets, and are computed
// until none changes, before any other row uses them.
type reach struct {
	ctx       context.Context
	evaluator *evaluator
	sets      map[row]subjectSet
	index     map[row]int // in open, from 1; done = the set is final
	open      []row       // computed or being computed, but not final
	low       int         // the smallest index that the current row depends on
	changes   int         // of sets
	work      int
	err       error
}

const done = -1

// reach returns the subjects of a relation or permission that must exist.
func (w *evaluator) reach(ctx context.Context, at row) (subjectSet, error) {
	if w.relation(at) == nil {
		return nil, fmt.Errorf("type %q has no relation or permission %q", at.object.Type, at.name)
	}
	r := &reach{ctx: ctx, evaluator: w, sets: map[row]subjectSet{}, index: map[row]int{}}
	return r.row(at), r.err
}

// relation returns the relation or permission of a row, nil if its type has none.
func (w *evaluator) relation(at row) *schema.Relation {
	if d := w.graph.Schema().Definition(at.object.Type); d != nil {
		return d.Relation(at.name)
	}
	return nil
}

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
		case r.low < i: // an earlier row of the cycle repeats this one
			r.low = min(r.low, outer)
			return r.sets[at]
		case r.low > i || r.changes == before || r.err != nil:
			r.close(i-1, done)
			r.low = outer
			return r.sets[at]
		}
		r.close(i, 0)
	}
}

// close removes all but the first n open rows, and sets their index.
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
			add(subjectSet{t.Subject: {via: via}}.behind(t))
			if t.Subject.Relation != "" {
				add(r.row(row{t.Subject.Object(), t.Subject.Relation}).behind(t))
			}
		}
	case *schema.Arrow:
		for t := range r.evaluator.tuples(at.object, e.Tupleset) {
			add(r.row(row{t.Subject.Object(), e.Target}).behind(t))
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
