//go:build unix

package bench

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/api/native"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/testing/testserver"
)

// BenchmarkMerged compares four ways to ask one node: client.Check with merging, the same without
// merging, batches of 32, and the service in process without a network. There are 1,000,000 tuples,
// no cache, and no repeated questions. Each iteration runs every way once. The benchmark reports the
// medians of the throughput relative to unary checks, of the latencies, and of the processor time that
// client and server use per check.
func BenchmarkMerged(b *testing.B) {
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // similar to the program's default
	p := population(b, mergedTuples, 1)
	questions := p.Questions(1, 0)
	variants, _ := mergedVariants(b, p)
	for _, callers := range []int{1, 8, 64, 256} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
			for _, w := range variants {
				w.rounds = nil
			}
			for b.Loop() {
				for _, w := range variants {
					runtime.GC()
					w.round(b, questions, callers)
				}
			}
			for _, w := range variants {
				w.report(b, variants[0])
			}
		})
	}
}

// mergedVariants starts a node with the population p. It returns the ways to ask the node, and the
// node's address.
func mergedVariants(b *testing.B, p *Population) (variants []*mergedVariant, addr string) {
	node := service(b, -1)
	server := guard.New(guard.Config{Log: quiet})
	native.Register(server, native.Config{Service: node})
	listener := testserver.Listen(b)
	go func() { _ = server.Serve(listener) }()
	b.Cleanup(func() { _ = server.Shutdown(b.Context()) })
	if _, err := p.Install(b.Context(), connect(b, listener.Addr().String()), ""); err != nil {
		b.Fatal(err)
	}
	dial := func(merging client.Merging) *client.Client {
		c, err := client.Dial(client.Config{Addrs: []string{listener.Addr().String()}, Merge: merging})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = c.Close() })
		return c
	}
	unary, merged := dial(client.MergeNever), dial(client.MergeAlways)
	ask := func(c *client.Client) func(context.Context, *Source) error {
		return func(ctx context.Context, source *Source) error {
			q := source.Next()
			_, err := c.Check(ctx, client.CheckRequest{Object: q.Object, Permission: q.Permission, Subject: q.Subject})
			return err
		}
	}
	variants = []*mergedVariant{
		{name: "unary", size: 1, ask: ask(unary)}, {name: "merged", size: 1, ask: ask(merged)},
		{name: "batch32", size: 32, ask: askBatch(unary)},
		{name: "direct", size: 1, ask: func(ctx context.Context, source *Source) error {
			q := source.Next()
			_, err := node.Check(ctx, authz.CheckRequest{Question: authz.Question{Object: q.Object, Permission: q.Permission, Subject: q.Subject}})
			return err
		}},
	}
	for _, w := range variants {
		if err := w.ask(b.Context(), p.Questions(2, 0).Source()); err != nil {
			b.Fatal(err)
		}
	}
	return variants, listener.Addr().String()
}

func askBatch(c *client.Client) func(context.Context, *Source) error {
	return func(ctx context.Context, source *Source) error {
		r := client.BatchRequest{Questions: make([]client.Question, 32)}
		for i := range r.Questions {
			q := source.Next()
			r.Questions[i] = client.Question{Object: q.Object, Permission: q.Permission, Subject: q.Subject}
		}
		_, err := c.BatchCheck(ctx, r)
		return err
	}
}

const (
	mergedTuples = 1_000_000
	roundTime    = 250 * time.Millisecond
)

// A mergedVariant is one of the ways to ask that BenchmarkMerged compares.
type mergedVariant struct {
	name   string
	size   int // questions per call
	ask    func(context.Context, *Source) error
	rounds []mergedRound
}

type mergedRound struct {
	rate     float64       // checks per second
	p50, p99 time.Duration // latency of a call
	cpu      time.Duration // processor time per check
	allocs   float64       // allocations per check
	share    float64       // number of processors used
}

// round asks questions for a while.
func (w *mergedVariant) round(b *testing.B, questions *Questions, callers int) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	var all []time.Duration
	var stop atomic.Bool
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	cpu, begin := ownProcessorTime(), time.Now()
	for range callers {
		source := questions.Source()
		wg.Go(func() {
			var took []time.Duration
			for !stop.Load() {
				t := time.Now()
				if err := w.ask(b.Context(), source); err != nil {
					b.Error(err)
					return
				}
				took = append(took, time.Since(t))
			}
			mu.Lock()
			defer mu.Unlock()
			all = append(all, took...)
		})
	}
	time.AfterFunc(roundTime, func() { stop.Store(true) })
	wg.Wait()
	took, used := time.Since(begin), ownProcessorTime()-cpu
	runtime.ReadMemStats(&after)
	slices.Sort(all)
	n := len(all) * w.size
	w.rounds = append(w.rounds, mergedRound{
		rate: float64(n) / took.Seconds(), p50: all[len(all)/2], p99: all[len(all)*99/100], cpu: used / time.Duration(n),
		allocs: float64(after.Mallocs-before.Mallocs) / float64(n), share: used.Seconds() / took.Seconds(),
	})
}

func (w *mergedVariant) report(b *testing.B, unary *mergedVariant) {
	metric := func(unit string, of func(mergedRound) float64) {
		values := make([]float64, len(w.rounds))
		for i, t := range w.rounds {
			values[i] = of(t)
		}
		b.ReportMetric(median(values), w.name+unit)
	}
	micros := func(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e3 }
	i := 0
	metric("/unary", func(t mergedRound) float64 { i++; return t.rate / unary.rounds[i-1].rate })
	metric("/s", func(t mergedRound) float64 { return t.rate })
	metric("-p50-µs", func(t mergedRound) float64 { return micros(t.p50) })
	metric("-p99-µs", func(t mergedRound) float64 { return micros(t.p99) })
	metric("-cpu-µs", func(t mergedRound) float64 { return micros(t.cpu) })
	metric("-allocs", func(t mergedRound) float64 { return t.allocs })
	b.ReportMetric(0, "ns/op")
}

// ownProcessorTime returns the processor time of this process.
func ownProcessorTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
