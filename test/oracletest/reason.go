package oracletest

import (
	"context"

	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/tuple"
)

// Reason explains the result of a recorded check. It stops the test if there is no explanation.
func (w *World) Reason(check RecordedCheck) *reason.Reason {
	w.T.Helper()
	v, err := w.Store.View(Tenant, check.Rev)
	if err != nil {
		w.T.Fatal(err)
	}
	r, err := reason.Explain(context.Background(), w.Graph, v, &check.Query)
	if r.Root == nil {
		w.T.Fatalf("seed %d: %v", w.Seed, err)
	}
	return r
}

// StoredTuples returns the tuples on the given paths, except for contextual tuples.
func StoredTuples(paths []reason.Path) []tuple.Tuple {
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
