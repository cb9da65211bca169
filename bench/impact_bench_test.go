package bench

import (
	"context"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/schema"
)

// BenchmarkImpact compares all permissions under two equal schemas for 2 s, in this process, and
// reports how many objects that is.
//
// go test -run '^$' -bench Impact -benchtime 1x ./bench
func BenchmarkImpact(b *testing.B) {
	for _, workload := range allWorkloads {
		b.Run(workload, func(b *testing.B) {
			w := worldOf(b, Plan{Workload: workload, Tuples: benchTuples(b)})
			next, err := graph.Compile(w.graph.Schema(), w.store.Symbols().Clone())
			if err != nil {
				b.Fatal(err)
			}
			q := impact.Question{
				Old: w.graph, New: next, Changes: []schema.Change{{Truncated: true}}, // everything may change
				Now: time.Now().UnixNano(), Scheduler: noScheduler{}, Time: 2 * time.Second,
			}
			start := time.Now()
			all, err := impact.Compare(b.Context(), w.view(b), &q)
			if err != nil {
				b.Fatal(err)
			}
			compared, objects := 0, 0
			for _, p := range all {
				compared, objects = compared+p.Compared, objects+p.Objects
			}
			b.ReportMetric(float64(compared), "compared")
			b.ReportMetric(float64(objects), "objects")
			b.ReportMetric(time.Since(start).Seconds(), "s")
			b.ReportMetric(0, "ns/op")
		})
	}
}

type noScheduler struct{}

func (noScheduler) Pause(ctx context.Context) error   { return ctx.Err() }
func (noScheduler) Acquire(ctx context.Context) error { return ctx.Err() }
