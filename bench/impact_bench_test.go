package bench

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/tuple"
)

// BenchmarkImpact previews who would lose access if a tuple were deleted, for one tuple after another.
// It reports the share of previews that finish within 2 s.
//
// go test -run '^$' -bench Impact -benchtime 100x ./bench
func BenchmarkImpact(b *testing.B) {
	for _, workload := range allWorkloads {
		b.Run(workload, func(b *testing.B) {
			w := worldOf(b, Plan{Workload: workload, Tuples: benchTuples(b)})
			view, n := w.view(b), 0
			var deletions []graph.Override
			for t := range view.Tuples(tuple.Filter{}) {
				n++
				if n%max(benchTuples(b)/100, 1) == 0 {
					deletions = append(deletions, graph.Hide(t.Key()))
				}
			}
			complete := 0
			for i := 0; b.Loop(); i++ {
				result, err := impact.Compare(b.Context(), view, &impact.Question{
					Old: w.graph, New: w.graph, Tuples: deletions[i%len(deletions):][:1], Now: time.Now().UnixNano(), Time: 2 * time.Second, Examples: 20,
				})
				if err != nil {
					b.Fatal(err)
				}
				if result.IsComplete() {
					complete++
				}
			}
			b.ReportMetric(100*float64(complete)/float64(b.N), "%complete")
		})
	}
}
