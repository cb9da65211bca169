//go:build linux

package bench

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// BenchmarkReason measures explanations in this process. An explanation with a reason should take at
// most 1.3 times as long as one without. Of the explanations that also search for remedies, 95 %
// should take at most 250 ms.
//
// go test -run '^$' -bench 'Reason$' -benchtime 1x ./bench
func BenchmarkReason(b *testing.B) {
	for _, workload := range allWorkloads {
		b.Run(workload, func(b *testing.B) {
			w := worldOf(b, Plan{Workload: workload, Tuples: benchTuples(b)})
			view, questions := w.view(b), graphQuestions(w.draw(1000, 0, nil))
			var times [2][]float64
			alternate(b, trials, 2, func(i int) {
				start := time.Now()
				for k := range questions {
					var err error
					if i == 0 {
						_, err = w.graph.Explain(b.Context(), view, &questions[k])
					} else {
						_, err = reason.Explain(b.Context(), w.graph, view, &questions[k])
					}
					if err != nil {
						b.Fatal(err)
					}
				}
				times[i] = append(times[i], float64(time.Since(start)))
			})
			b.ReportMetric(medianRatio(times[1], times[0]), "with-reason-ratio")
			w.remedies(b, questions[:200])
			b.ReportMetric(0, "ns/op")
		})
	}
}

// remedies reports how long single searches for remedies take and what they find.
func (w *world) remedies(b *testing.B, questions []graph.Question) {
	view := w.view(b)
	var took []time.Duration
	found, cut := 0, 0
	for i := range questions {
		start := time.Now()
		r, err := reason.Explain(b.Context(), w.graph, view, &questions[i])
		if err != nil {
			b.Fatal(err)
		}
		if err := r.FindRemedies(b.Context(), w.graph, view, &questions[i]); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(start))
		if len(r.Remedies) > 0 {
			found++
		}
		if r.Truncated {
			cut++
		}
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1000, "remedies-p50-ms")
	b.ReportMetric(float64(took[len(took)*95/100].Microseconds())/1000, "remedies-p95-ms")
	b.ReportMetric(float64(took[len(took)-1].Microseconds())/1000, "remedies-max-ms")
	b.ReportMetric(100*float64(found)/float64(len(questions)), "found-%")
	b.ReportMetric(100*float64(cut)/float64(len(questions)), "cut-%")
}

// BenchmarkBesideRemedies measures unary Checks while another caller asks for remedies twice a second.
// The Checks should keep at least 90 % of their throughput.
//
// go test -run '^$' -bench BesideRemedies -benchtime 1x -cpu 2 ./bench
func BenchmarkBesideRemedies(b *testing.B) {
	const length = 3 * time.Second
	for _, workload := range allWorkloads {
		b.Run(workload, func(b *testing.B) {
			p := planned(b, Plan{Workload: workload, Tuples: benchTuples(b)})
			conns := serve(b, p, -1, 2)
			load := Load{Conns: conns[:1], Op: Check, Callers: 8, Duration: length, Questions: p.Questions(1, 0)}
			var checks [2][]float64
			alternate(b, trials, 2, func(i int) {
				ctx, cancel := context.WithCancel(b.Context())
				var asking sync.WaitGroup
				if i == 1 {
					asking.Go(func() { askForRemedies(ctx, b, conns[1], p.Questions(2, 0).Source()) })
				}
				r, err := load.Run(b.Context())
				cancel()
				asking.Wait()
				if err != nil {
					b.Fatal(err)
				}
				checks[i] = append(checks[i], perSecond(r))
			})
			b.ReportMetric(medianRatio(checks[1], checks[0]), "throughput-ratio")
			b.ReportMetric(median(checks[0]), "alone/s")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// askForRemedies asks two questions a second until ctx ends.
func askForRemedies(ctx context.Context, b *testing.B, conn *grpc.ClientConn, questions *Source) {
	tick := time.NewTicker(time.Second / 2)
	defer tick.Stop()
	for {
		q := questions.Next()
		_, err := pb.NewPermissionServiceClient(conn).Explain(ctx, &pb.ExplainRequest{Remedies: true, Check: &pb.CheckRequest{
			Object: &pb.Object{Type: q.Object.Type, Id: q.Object.ID}, Permission: q.Permission,
			Subject: &pb.Subject{Type: q.Subject.Type, Id: q.Subject.ID, Relation: q.Subject.Relation},
		}})
		if err != nil && ctx.Err() == nil {
			b.Error(err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}
