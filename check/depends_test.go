package check

import (
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestCheck_FullDependencyCacheDoesNotThrash(t *testing.T) {
	w := newWorld(t, Options{Eager: true})
	thresholds := threshold.Default()
	thresholds.MaxDepends = 1
	w.graph = harness.Must(graph.CompileWithThresholds(w.graph.Schema(), w.store.Symbols(), thresholds))
	computed := 0
	w.graph.OnResize(func() { computed++ })
	w.change(store.OpTouch, "doc:a#viewer@user:ann[over]")
	query := func(permission string, age float64) *graph.Query {
		q := w.query("doc:a#" + permission + "@user:ann")
		q.Context = map[string]any{"age": age}
		return q
	}

	// The first check fills the dependency cache. Contexts and writes must still count for the others.
	w.check(query("other", 20))
	w.expect(query("see", 20), 0, graph.Allowed, false)
	w.expect(query("see", 20), 0, graph.Allowed, true)
	w.expect(query("see", 10), 0, graph.Denied, false)
	w.change(store.OpTouch, "doc:a#banned@user:ann")
	w.expect(query("see", 20), 0, graph.Denied, false)

	for range 500 {
		w.check(query("other", 20))
		w.check(query("see", 20))
	}
	if computed < 2 || computed > 10 {
		t.Errorf("got %d computations of dependencies, want 2 to 10", computed)
	}
}
