package reason

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Sufficient returns the tuples on the paths of r, and reports whether they alone reproduce the decision of q
// in an empty store. Such tuples can serve as a test case. Sufficient also returns false if their contexts
// are larger than graph.MaxShownContexts in total.
func (r *Reason) Sufficient(ctx context.Context, g *graph.Graph, q *graph.Query) (tuples []tuple.Tuple, ok bool, err error) {
	tuples = r.tuples()
	size := 0
	for _, t := range tuples {
		size += len(t.Context)
	}
	if size > graph.MaxShownContexts {
		return nil, false, nil
	}

	if q.Scheduler != nil {
		// Compiling the schema is slow and cannot yield, so wait for a CPU slot first.
		if err := q.Scheduler.Acquire(ctx); err != nil {
			return nil, false, err
		}
	}
	v, err := store.ViewOf(nil, 0, nil)
	if err != nil {
		return nil, false, err
	}
	alone, err := graph.Compile(g.Schema(), v.Symbols())
	if err != nil {
		return nil, false, err
	}

	isolated := *q
	isolated.Contextual = nil
	isolated.Overrides = graph.Writes(tuples...)
	a, err := alone.Check(ctx, v, &isolated)
	if err != nil && !IsQueryError(err) {
		return nil, false, err
	}
	return tuples, err == nil && a.Decision == r.Decision && slices.Equal(a.Missing, r.Missing), nil
}

// tuples returns the tuples on all paths, without duplicates.
func (r *Reason) tuples() []tuple.Tuple {
	var all []tuple.Tuple
	for _, step := range r.steps() {
		if !slices.ContainsFunc(all, func(t tuple.Tuple) bool { return t.Key() == step.Tuple.Key() }) {
			all = append(all, *step.Tuple)
		}
	}
	return all
}
