//go:build linux

package bench

import (
	"context"
	"errors"
	"io"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/replica"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// BenchmarkEmbedded measures package client/replica with 1,000,000 tuples. Server and clients share
// the process, so processor times include both. Only the parts with 100 clients run them in a separate
// process (see followers).
//
//	go test -run '^$' -bench Embedded -benchtime 5x ./bench
func BenchmarkEmbedded(b *testing.B) {
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // similar to the program's default
	p := population(b, benchTuples(b), 1)
	begun := time.Now()
	variants, addr := mergedVariants(b, p)
	b.Logf("1M tuples written in %v", time.Since(begun))
	c, err := client.Dial(client.Config{Addrs: []string{addr}})
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	e := &embedded{p: p, variants: variants, addr: addr, client: c}
	b.Run("check", e.check)
	b.Run("copy", e.copy)
	b.Run("visible", e.visible)
	b.Run("streams", e.streams)
	b.Run("starts", e.starts)
}

type embedded struct {
	p        *Population
	variants []*mergedVariant
	addr     string
	client   *client.Client
}

func (e *embedded) open(b *testing.B) *replica.Replica {
	b.Helper()
	r, err := replica.Open(b.Context(), e.client, replica.Config{})
	if err != nil {
		b.Fatal(err)
	}
	if err := r.Wait(b.Context()); err != nil {
		b.Fatal(err)
	}
	return r
}

// check measures the processor time of a check in a replica, with and without 1,000 writes per second.
// It compares this with unary and merged checks over gRPC from 64 callers. The time to generate the
// questions is not counted.
func (e *embedded) check(b *testing.B) {
	r := e.open(b)
	defer r.Close()
	variant := func(name string, ask func(context.Context, *Source) error) *mergedVariant {
		return &mergedVariant{name: name, size: 1, ask: ask}
	}
	check := func(ctx context.Context, source *Source) error {
		q := source.Next()
		_, err := r.Check(ctx, client.CheckRequest{Object: q.Object, Permission: q.Permission, Subject: q.Subject})
		return err
	}
	none := variant("none", func(_ context.Context, source *Source) error { source.Next(); return nil })
	unary, merged, local, beside := e.variants[0], e.variants[1], variant("local", check), variant("local-beside-writes", check)
	variants, questions := []*mergedVariant{none, unary, merged, local, beside}, e.p.Questions(1, 0)
	var writes atomic.Int64
	for b.Loop() {
		for _, w := range variants {
			runtime.GC()
			stop := func() float64 { return 0 }
			if w == beside {
				stop = e.write(b, 1000, func(tuple.Tuple, string) { writes.Add(1) })
			}
			w.round(b, questions, 64)
			stop()
		}
	}
	cpu := func(w *mergedVariant) float64 {
		var all []float64
		for i := range w.rounds {
			all = append(all, float64((w.rounds[i].cpu - none.rounds[i].cpu).Nanoseconds()))
		}
		return median(all) / 1e3
	}
	for _, w := range variants[1:] {
		b.ReportMetric(cpu(w), w.name+"-cpu-µs")
		b.ReportMetric(w.rounds[0].allocs-none.rounds[0].allocs, w.name+"-allocs")
	}
	b.ReportMetric(cpu(unary)/cpu(local), "unary/local")
	b.ReportMetric(cpu(merged)/cpu(local), "merged/local")
	b.ReportMetric(float64(writes.Load())/float64(len(beside.rounds))/roundTime.Seconds(), "writes/s")
	b.ReportMetric(0, "ns/op")
	if s := r.Status(); len(s.Remote) > 0 {
		b.Errorf("remote questions: %+v", s)
	}
}

// write writes tuples at the given rate, and calls written after each write, until stop is called.
// stop returns the number of revisions per second, which can be lower than rate because concurrent
// writes may share a revision.
func (e *embedded) write(b *testing.B, rate int, written func(t tuple.Tuple, token string)) (stop func() float64) {
	b.Helper()
	ctx, cancel := context.WithCancel(b.Context())
	var writers sync.WaitGroup
	var mu sync.Mutex
	tokens, begun := map[string]bool{}, time.Now()
	due := make(chan struct{}, 64)
	writers.Go(func() {
		defer close(due)
		sleep := preciseSleep()
		for i := 1; ctx.Err() == nil; i++ {
			sleep(time.Duration(i)*time.Second/time.Duration(rate) - time.Since(begun))
			select {
			case due <- struct{}{}:
			case <-ctx.Done():
			}
		}
	})
	for range cap(due) {
		writers.Go(func() {
			for range due {
				t := e.p.Scratch(writerPrefix(), "u")
				result, err := e.client.Write(b.Context(), client.WriteRequest{Updates: []client.Update{{Op: client.Touch, Tuple: t}}})
				if err != nil {
					b.Error(err)
					return
				}
				mu.Lock()
				tokens[result.Token] = true
				mu.Unlock()
				if written != nil {
					written(t, result.Token)
				}
			}
		})
	}
	return func() float64 {
		cancel()
		writers.Wait()
		return float64(len(tokens)) / time.Since(begun).Seconds()
	}
}

// copy compares the time to fill a new replica with the time to export the tuples and apply them.
func (e *embedded) copy(b *testing.B) {
	var copied, exported []float64
	var bytes float64
	for b.Loop() {
		runtime.GC()
		begun := time.Now()
		r := e.open(b)
		copied = append(copied, time.Since(begun).Seconds())
		s := r.Status()
		bytes = float64(s.Bytes) / float64(s.Tuples)
		r.Close()
		runtime.GC()
		begun = time.Now()
		e.export(b)
		exported = append(exported, time.Since(begun).Seconds())
	}
	b.Logf("copies %.2f s, exports %.2f s", copied, exported)
	b.ReportMetric(median(copied), "s")
	b.ReportMetric(median(exported), "s-export")
	b.ReportMetric(median(copied)/median(exported), "/export")
	b.ReportMetric(bytes, "B/tuple")
	b.ReportMetric(0, "ns/op")
}

func (e *embedded) export(b *testing.B) {
	s := store.New(store.Options{})
	rev := uint64(1)
	s.Apply(rev, (&store.Entry{Commands: []store.Command{{Kind: store.KindInit, ClusterID: "c", Tenant: "default"}}}).Append(nil))
	stream, err := pb.NewTupleServiceClient(connect(b, e.addr)).Export(b.Context(), &pb.ExportRequest{})
	if err != nil {
		b.Fatal(err)
	}
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			b.Fatal(err)
		}
		c := store.Command{Kind: store.KindWrite, Tenant: "default"}
		for _, t := range m.GetTuples() {
			c.Updates = append(c.Updates, store.Update{Op: store.OpTouch, Tuple: tuple.Tuple{
				Object: tuple.Object{Type: t.GetObject().GetType(), ID: t.GetObject().GetId()}, Relation: t.GetRelation(),
				Subject: tuple.Subject{Type: t.GetSubject().GetType(), ID: t.GetSubject().GetId(), Relation: t.GetSubject().GetRelation()},
			}})
		}
		rev++
		s.Apply(rev, (&store.Entry{Commands: []store.Command{c}}).Append(nil))
	}
}

// visible measures how long an acknowledged write takes to appear in a replica.
func (e *embedded) visible(b *testing.B) {
	r := e.open(b)
	defer r.Close()
	e.delay(b, r)
}

// delay measures how long an acknowledged write takes to appear in r, which is already open.
func (e *embedded) delay(b *testing.B, r *replica.Replica) {
	var mu sync.Mutex
	var took []time.Duration
	for b.Loop() {
		stop := e.write(b, 200, func(t tuple.Tuple, token string) {
			begun := time.Now()
			a, err := r.Check(b.Context(), client.CheckRequest{Object: t.Object, Permission: t.Relation, Subject: t.Subject, Consistency: client.AtLeast(token)})
			if err != nil || !a.Allowed() {
				b.Errorf("%v, %v", a.Decision, err)
			}
			mu.Lock()
			defer mu.Unlock()
			took = append(took, time.Since(begun))
		})
		<-time.After(time.Second)
		stop()
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1e3, "p50-ms")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds())/1e3, "p99-ms")
	b.ReportMetric(float64(r.Status().Remote["error"])/float64(len(took)), "later-than-20ms")
	b.ReportMetric(0, "ns/op")
}

// streams compares the server's processor time for 100 replicas with that for 100 watches, at 1,000
// writes per second. The time of the writes themselves is not counted. Two processors cannot serve 100
// watches, because each receives every revision separately, so the benchmark runs 25 and multiplies by
// four. Put TMPDIR on a RAM disk to give most writes their own revision.
func (e *embedded) streams(b *testing.B) {
	const watches = 25
	used, revisions := map[string][]float64{}, []float64{}
	measure := func(name string) {
		stop := e.write(b, 1000, nil)
		<-time.After(200 * time.Millisecond)
		cpu, begun := ownProcessorTime(), time.Now()
		<-time.After(2 * time.Second)
		used[name] = append(used[name], (ownProcessorTime()-cpu).Seconds()/time.Since(begun).Seconds())
		revisions = append(revisions, stop())
	}
	for b.Loop() {
		measure("none")
		for name, n := range map[string]int{"copies": 100, "watches": watches} {
			f := e.follow(b, name, n)
			f.await(b)
			measure(name)
			f.end()
		}
	}
	none := median(used["none"])
	copied, watched := median(used["copies"])-none, (median(used["watches"])-none)*100/watches
	b.ReportMetric(copied, "processors-copies")
	b.ReportMetric(watched, "processors-watches")
	b.ReportMetric(copied/watched, "copies/watches")
	b.ReportMetric(slices.Min(revisions), "revisions/s")
	b.ReportMetric(0, "ns/op")
}

// starts measures 1,000 checks per second over gRPC, first alone and then while 100 new replicas copy
// the tenant.
func (e *embedded) starts(b *testing.B) {
	load := Load{Conns: []*grpc.ClientConn{connect(b, e.addr)}, Op: Check, Callers: 64, Rate: 1000, Duration: 4 * time.Second, Questions: e.p.Questions(3, 0)}
	run := func() float64 {
		b.Helper()
		r, err := load.Run(b.Context())
		if err != nil {
			b.Fatal(err)
		}
		return float64(r.P99)
	}
	var alone, beside []float64
	for b.Loop() {
		alone = append(alone, run())
		f := e.follow(b, "copies", 100)
		beside = append(beside, run())
		f.end()
	}
	b.ReportMetric(median(alone), "check-p99-µs")
	b.ReportMetric(median(beside), "check-p99-µs-beside")
	b.ReportMetric(median(beside)/median(alone), "beside/alone")
	b.ReportMetric(0, "ns/op")
}
