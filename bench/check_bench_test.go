package bench

import (
	"testing"

	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/graph"
)

// BenchmarkIAM evaluates random checks on the cloud example, both uniformly and with a Zipf distribution. It
// measures the whole decision, including the resolution of names, and the walk alone.
func BenchmarkIAM(b *testing.B) {
	w := newWorld(b, planned(b, workload.Plan{Workload: workload.IAM, Tuples: benchTuples(b)}))
	b.Run("Uniform", func(b *testing.B) { w.benchmark(b, graphQueries(w.draw(ringSize, 0))) })
	b.Run("Zipf", func(b *testing.B) { w.benchmark(b, graphQueries(w.draw(ringSize, 1.1))) })
}

// benchmark measures the queries twice, with and without the time to resolve their names.
func (w *world) benchmark(b *testing.B, queries []graph.Query) {
	ctx, view := b.Context(), w.view(b)
	allowed, n := 0, len(queries)
	count := func(a graph.Result, err error) {
		if err != nil {
			b.Fatal(err)
		}
		if a.Decision == graph.Allowed {
			allowed++
		}
	}
	b.Run("Strings", func(b *testing.B) {
		allowed = 0
		timeEach(b, func(i int) { readQuery(&queries[i%n]) }, func(i int) { count(w.graph.Check(ctx, view, &queries[i%n])) })
		b.ReportMetric(100*float64(allowed)/float64(b.N+100_000), "allowed-%")
	})
	b.Run("Walk", func(b *testing.B) {
		resolved := w.resolve(b, view, queries)
		var r graph.Resolved
		timeEach(b, func(i int) { r = resolved[i%n] }, func(int) { count(w.graph.CheckResolved(ctx, view, &r)) })
	})
}
