package bench

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime/metrics"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/api/node"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// BenchmarkCatchUp measures how one of three nodes catches up with 1,000,000 tuples that were imported
// while it was down. It measures catching up from the log and from a snapshot, and the effect of each
// on 16 writers at the leader. The nodes use real files and loopback connections. They all run in this
// process, whose memory is reported.
//
//	go test -run '^$' -bench CatchUp -benchtime 1x ./bench
func BenchmarkCatchUp(b *testing.B) {
	for _, by := range []string{"log", "snapshot"} {
		b.Run("by="+by, func(b *testing.B) {
			for range b.N {
				benchCatchUp(b, by == "snapshot")
			}
		})
	}
}

func benchCatchUp(b *testing.B, bySnapshot bool) {
	const tuples = 1_000_000
	f := newLocalCluster(b, func(c *cluster.Config) {
		if bySnapshot {
			c.TrailingBytes = 1 << 20
		} else {
			c.SnapshotBytes, c.SnapshotEntries = 1<<40, 1<<40
		}
	})
	leader := f.leader(b)
	late := (leader + 1) % 3
	if err := f.nodes[late].Close(); err != nil {
		b.Fatal(err)
	}
	f.importTuples(b, leader, tuples)
	if bySnapshot {
		if err := f.nodes[leader].Snapshot(); err != nil {
			b.Fatal(err)
		}
	}
	before := f.drive(b, leader, func() { <-time.After(10 * time.Second) })
	idle := memoryInUse()
	var took time.Duration
	peak := &atomic.Uint64{}
	during := f.drive(b, leader, func() {
		stop := watchMemory(peak)
		defer stop()
		start := time.Now()
		f.start(b, late)
		goal := f.nodes[leader].Store().Revision()
		if err := f.nodes[late].Wait(b.Context(), goal); err != nil {
			b.Fatal(err)
		}
		if err := f.nodes[late].AwaitReady(b.Context()); err != nil {
			b.Fatal(err)
		}
		took = time.Since(start)
	})
	if got := f.nodes[late].Status().SnapshotIndex > 0; got != bySnapshot {
		b.Errorf("a snapshot at the late node: %v", got)
	}
	b.ReportMetric(float64(f.retries.Load()), "repeated")
	b.ReportMetric(took.Seconds(), "s-to-catch-up")
	b.ReportMetric(before.rate, "writes/s-before")
	b.ReportMetric(during.rate, "writes/s-during")
	b.ReportMetric(before.p99, "p99-ms-before")
	b.ReportMetric(during.p99, "p99-ms-during")
	b.ReportMetric(float64(idle)/(1<<20), "MiB-before")
	b.ReportMetric(float64(peak.Load())/(1<<20), "MiB-peak")
}

// localCluster is a cluster of three nodes in this process.
type localCluster struct {
	nodes     [3]*cluster.Node
	cfgs      [3]cluster.Config
	discovery *discovery
	retries   atomic.Int64 // repeated writes
}

func newLocalCluster(b *testing.B, change func(*cluster.Config)) *localCluster {
	b.Helper()
	quiet := slog.New(slog.DiscardHandler)
	f := &localCluster{discovery: &discovery{nodes: map[string]*cluster.Node{}}}
	for i := range f.cfgs {
		f.cfgs[i] = cluster.Config{
			NodeID: fmt.Sprint("n", i+1), DataDir: filepath.Join(b.TempDir(), fmt.Sprint(i)), RaftAddr: freeAddr(b),
			Join: []string{"c1", "c2", "c3"}, BootstrapExpect: 3, ClientAddr: fmt.Sprint("c", i+1), MinFreeDisk: -1, Logger: quiet,
		}
		change(&f.cfgs[i])
		f.start(b, i)
	}
	ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
	defer cancel()
	for _, n := range f.nodes {
		if err := n.AwaitReady(ctx); err != nil {
			b.Fatal(err)
		}
	}
	b.Cleanup(func() {
		for _, n := range f.nodes {
			n.Close()
		}
	})
	return f
}

func (f *localCluster) start(b *testing.B, i int) {
	b.Helper()
	cfg := f.cfgs[i]
	cfg.Peers, cfg.Discovery = node.New(cfg.Logger), f.discovery
	n, err := cluster.Start(cfg)
	if err != nil {
		b.Fatal(err)
	}
	f.nodes[i] = n
	f.discovery.add(cfg.ClientAddr, n)
}

func (f *localCluster) leader(b *testing.B) int {
	b.Helper()
	for range 1000 {
		i := slices.IndexFunc(f.nodes[:], func(n *cluster.Node) bool { return n.Status().State == "Leader" })
		if i >= 0 {
			return i
		}
		<-time.After(10 * time.Millisecond)
	}
	b.Fatal("no leader")
	return -1
}

// importTuples writes tuples at node i, 1,000 per command, with four commands in
// flight.
func (f *localCluster) importTuples(b *testing.B, i, tuples int) {
	b.Helper()
	const batch = 1000
	var next atomic.Int64
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for from := next.Add(batch) - batch; from < int64(tuples); from = next.Add(batch) - batch {
				c := store.Command{Kind: store.KindWrite, Tenant: cluster.DefaultTenant, Actor: "bench"}
				for k := from; k < from+batch; k++ {
					c.Updates = append(c.Updates, store.Update{Op: store.OpTouch, Tuple: tuple.Tuple{
						Object: tuple.Object{Type: "document", ID: fmt.Sprint("import-", k)}, Relation: "viewer",
						Subject: tuple.Subject{Type: "user", ID: fmt.Sprint("u", k%10_000)},
					}})
				}
				f.write(b, i, c)
			}
		})
	}
	wg.Wait()
}

// write retries c at node i until it succeeds, because a busy disk can cause a
// change of leader.
func (f *localCluster) write(b *testing.B, i int, c store.Command) {
	for {
		out, err := f.nodes[i].Propose(b.Context(), c)
		if err == nil {
			err = out.Err()
		}
		switch {
		case err == nil:
			return
		case f.retries.Add(1) > 10_000 || b.Context().Err() != nil:
			b.Error(err)
			return
		}
	}
}

// writerResults holds the throughput and latency that the concurrent writers have seen.
type writerResults struct {
	rate float64 // writes per second
	p99  float64 // milliseconds
}

// drive calls run while 16 writers write single tuples at node i.
func (f *localCluster) drive(b *testing.B, i int, run func()) writerResults {
	b.Helper()
	var stop atomic.Bool
	var next atomic.Int64
	var wg sync.WaitGroup
	times := make([][]time.Duration, 16)
	start := time.Now()
	for w := range times {
		wg.Go(func() {
			for !stop.Load() {
				begun := time.Now()
				f.write(b, i, benchCommand(next.Add(1)))
				times[w] = append(times[w], time.Since(begun))
			}
		})
	}
	run()
	stop.Store(true)
	wg.Wait()
	all := slices.Concat(times...)
	slices.Sort(all)
	return writerResults{float64(len(all)) / time.Since(start).Seconds(), all[len(all)*99/100].Seconds() * 1000}
}

// memoryInUse returns the memory that Go has obtained from the system minus the
// released part.
func memoryInUse() uint64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64() - s[1].Value.Uint64()
}

// watchMemory records the highest memoryInUse in peak until stop is called.
func watchMemory(peak *atomic.Uint64) (stop func()) {
	end, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for {
			peak.Store(max(peak.Load(), memoryInUse()))
			select {
			case <-tick.C:
			case <-end:
				return
			}
		}
	}()
	return func() { close(end); <-done }
}
