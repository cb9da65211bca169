package bench

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/graph"
)

// BenchmarkBatch measures the in-process cost of a question, including the resolution of its names.
// It compares single questions with questions in a batch.
func BenchmarkBatch(b *testing.B) {
	w := worldOf(b, Plan{Workload: IAM, Tuples: benchTuples(b)})
	view, ctx := w.view(b), b.Context()
	questions := graphQuestions(w.draw(ringSize, 0, nil))
	for _, n := range []int{1, 8, 32, 128} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			b.ReportAllocs()
			out, errs := make([]graph.Resolved, n), make([]error, n)
			walks, answers, failed := make([]*graph.Resolved, n), make([]graph.Answer, n), make([]error, n)
			for i := range walks {
				walks[i] = &out[i]
			}
			at, spent := 0, time.Duration(0)
			for b.Loop() {
				// Each iteration counts as one question, so only every n-th iteration asks a batch.
				at++
				if at%n != 0 {
					continue
				}
				from := at % ringSize
				// Load the questions into the processor's cache first. timeEach explains why.
				for i := range n {
					readQuestion(&questions[from+i])
				}
				start := time.Now()
				w.graph.ResolveAll(context.Background(), view, questions[from:from+n], out, errs)
				w.graph.CheckAll(ctx, view, walks, answers, failed)
				spent += time.Since(start)
				for i := range n {
					if errs[i] != nil || failed[i] != nil {
						b.Fatal(errs[i], failed[i])
					}
				}
			}
			b.ReportMetric(float64(spent)/float64(max(1, at/n*n)), "mean-ns")
		})
	}
}
