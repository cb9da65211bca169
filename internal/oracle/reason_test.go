package oracle

import (
	"context"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/internal/testing/random"
	"github.com/pemba-authz/pemba/tuple"
)

// reason returns the reason of an answered question.
func (w *world) reason(a asked) *reason.Reason {
	w.t.Helper()
	v, err := w.store.View(tenant, a.rev)
	if err != nil {
		w.t.Fatal(err)
	}
	r, err := reason.Explain(context.Background(), w.graph, v, &a.question)
	if r.Root == nil {
		w.t.Fatalf("seed %d: %v", w.seed, err)
	}
	return r
}

// stored returns the stored tuples of some paths.
func stored(paths []reason.Path) []tuple.Tuple {
	var out []tuple.Tuple
	for _, p := range paths {
		for _, s := range p {
			if !s.Contextual {
				out = append(out, *s.Tuple)
			}
		}
	}
	return out
}

// TestReason_MissesWouldAllow: a denial without a negation shows paths that would allow access if
// their expired tuples and false caveats counted.
func TestReason_MissesWouldAllow(t *testing.T) {
	misses := 0
	worlds(t, 300, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Traits: true})
		for _, a := range w.history(4) {
			if a.answer.Value != Denied {
				continue
			}
			r := w.reason(a)
			for _, miss := range r.Access {
				if len(miss.Missing) > 0 || miss.Truncated {
					continue
				}
				misses++
				x := explained{world: w, rev: a.rev, question: a.question, explanation: r.Explanation}
				if got := x.askAssuming(miss.Paths); got.Value == Denied {
					x.fail("it is denied even if the path counts\n%s", r)
				}
			}
		}
	})
	if misses < minCases(50) {
		t.Errorf("only %d misses", misses)
	}
}

// askAssuming asks the question as if the tuples of some paths granted access.
func (x *explained) askAssuming(paths []reason.Path) answer {
	q := x.question
	for _, t := range stored(paths) {
		if !slices.ContainsFunc(q.Contextual, func(c tuple.Tuple) bool { return c.Key() == t.Key() }) && !hasOverride(q.Overrides, t.Key()) {
			q.Overrides = append(q.Overrides, graph.Assume(t.Key()))
		}
	}
	return ask(x.t, x.graph, x.store, x.rev, q)
}
