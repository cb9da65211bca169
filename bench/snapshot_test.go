package bench

import (
	"context"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/api/native"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/testing/testnode"
	"github.com/pemba-authz/pemba/internal/testing/testserver"
)

// BenchmarkSnapshot measures snapshots of a population on disk, alone and under a
// load of 2,000 checks and 200 writes of 10 tuples per second over gRPC. It also
// reports the latencies with and without a running snapshot. Node and clients share
// the process.
//
//	PEMBA_BENCH_TUPLES=10000000 go test -run '^$' -bench 'Snapshot$' -benchtime 1x -timeout 1h ./bench
func BenchmarkSnapshot(b *testing.B) {
	p := planned(b, Plan{Workload: IAM, Tuples: benchTuples(b)})
	node, conn := serveNode(b)
	if _, err := p.Install(b.Context(), conn, ""); err != nil {
		b.Fatal(err)
	}
	load := pacedLoad{b: b, population: p, conn: conn}
	// Write first, so that even the first snapshot has new data to save.
	load.run(time.Second)
	var alone, beside, checks, writes, checksBeside, writesBeside []float64
	for b.Loop() {
		for range trials {
			alone = append(alone, snapshotOf(b, node).Seconds())
			c, w := load.run(5 * time.Second)
			checks, writes = append(checks, c), append(writes, w)
			took := time.Duration(0)
			var snapshot sync.WaitGroup
			snapshot.Go(func() { took = snapshotOf(b, node) })
			// Run the load only for as long as a snapshot takes.
			c, w = load.run(time.Duration(alone[0] * float64(time.Second)))
			checksBeside, writesBeside = append(checksBeside, c), append(writesBeside, w)
			snapshot.Wait()
			beside = append(beside, took.Seconds())
			load.run(time.Second / 5)
		}
	}
	b.ReportMetric(median(alone), "s-alone")
	b.ReportMetric(median(beside), "s-beside-load")
	b.ReportMetric(median(checks), "check-p99-µs")
	b.ReportMetric(median(checksBeside), "check-p99-µs-beside")
	b.ReportMetric(median(writes), "write-p99-µs")
	b.ReportMetric(median(writesBeside), "write-p99-µs-beside")
	b.ReportMetric(0, "ns/op")
}

func snapshotOf(b *testing.B, node *cluster.Node) time.Duration {
	b.Helper()
	start := time.Now()
	if err := node.Snapshot(); err != nil {
		b.Error(err)
	}
	return time.Since(start)
}

// pacedLoad sends checks and writes at fixed rates.
type pacedLoad struct {
	b          *testing.B
	population *Population
	conn       *grpc.ClientConn
}

// run returns the 99th percentiles of checks and writes in microseconds.
func (l *pacedLoad) run(length time.Duration) (checks, writes float64) {
	l.b.Helper()
	load := Load{Conns: []*grpc.ClientConn{l.conn}, Callers: 64, Duration: length, Questions: l.population.Questions(1, 0)}
	one := func(op Op, rate float64, batch int, p99 *float64) {
		load := load
		load.Op, load.Rate, load.Batch = op, rate, batch
		r, err := load.Run(l.b.Context())
		if err != nil {
			l.b.Error(err)
		}
		*p99 = float64(r.P99)
	}
	var both sync.WaitGroup
	both.Go(func() { one(Check, 2000, 0, &checks) })
	both.Go(func() { one(Write, 200, 10, &writes) })
	both.Wait()
	return checks, writes
}

// serveNode starts a single node with a server in this process. It takes snapshots
// only on request.
func serveNode(b *testing.B) (*cluster.Node, *grpc.ClientConn) {
	b.Helper()
	node, err := cluster.Open(b.Context(), cluster.Config{DataDir: b.TempDir(), Logger: quiet, SnapshotBytes: 1 << 40, SnapshotEntries: 1 << 40})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { node.Close() })
	checker := testnode.Checker(b, check.Options{MaxCost: -1})
	server := guard.New(guard.Config{Log: quiet})
	native.Register(server, native.Config{Service: authz.New(node, checker, authz.Options{})})
	listener := testserver.Listen(b)
	go func() { _ = server.Serve(listener) }()
	b.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		_ = server.Shutdown(ctx)
	})
	server.SetReady(true)
	return node, connect(b, listener.Addr().String())
}
