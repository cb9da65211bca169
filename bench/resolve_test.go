package bench

import (
	"context"
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/graph"
)

// BenchmarkResolve measures resolving the names of a question, alone and in batches.
func BenchmarkResolve(b *testing.B) {
	w := worldOf(b, Plan{Workload: IAM, Tuples: benchTuples(b)})
	view := w.view(b)
	questions := graphQuestions(w.draw(ringSize, 0, nil))
	b.Run("one", func(b *testing.B) {
		b.ReportAllocs()
		i := 0
		for b.Loop() {
			if _, err := w.graph.Resolve(context.Background(), view, &questions[i%ringSize]); err != nil {
				b.Fatal(err)
			}
			i++
		}
	})
	for _, n := range []int{8, 128} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			b.ReportAllocs()
			out, errs := make([]graph.Resolved, n), make([]error, n)
			i := 0
			for b.Loop() {
				if i%n == 0 {
					at := i % ringSize
					w.graph.ResolveAll(context.Background(), view, questions[at:at+n], out, errs)
				}
				i++
			}
		})
	}
}
