//go:build linux

package bench

import (
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/backup"
)

// BenchmarkBackup alternately backs up a population to a file and takes a Raft snapshot of it, and
// times both. It also reports how much extra memory a backup needs. Finally, it sends 2,000 checks and
// 200 writes of 10 tuples per second, and reports their latency with and without a running backup.
// The node and the clients share one process.
//
//	PEMBA_BENCH_TUPLES=10000000 go test -run '^$' -bench 'Backup$' -benchtime 1x -timeout 1h ./bench
func BenchmarkBackup(b *testing.B) {
	p := planned(b, Plan{Workload: IAM, Tuples: benchTuples(b)})
	node, conn := serveNode(b)
	if _, err := p.Install(b.Context(), conn, ""); err != nil {
		b.Fatal(err)
	}
	load := pacedLoad{b: b, population: p, conn: conn}
	load.run(time.Second)
	var memory, snapshots, backups, ratios, checks, beside, slower []float64
	for b.Loop() {
		for range trials {
			s, a := snapshotOf(b, node).Seconds(), 0.0
			memory = append(memory, float64(growth(func() { a = backupOf(b, node).Seconds() }))/(1<<20))
			snapshots, backups, ratios = append(snapshots, s), append(backups, a), append(ratios, a/s)
			before, _ := load.run(backupLoad)
			stop := make(chan struct{})
			var running sync.WaitGroup
			running.Go(func() { backupsUntil(b, node, stop) })
			during, _ := load.run(backupLoad)
			close(stop)
			running.Wait()
			checks, beside, slower = append(checks, before), append(beside, during), append(slower, during/before)
		}
	}
	b.ReportMetric(median(snapshots), "s-snapshot")
	b.ReportMetric(median(backups), "s-backup")
	b.ReportMetric(median(ratios), "backup/snapshot")
	b.ReportMetric(slices.Max(memory), "MiB-more")
	b.ReportMetric(median(checks), "check-p99-µs")
	b.ReportMetric(median(beside), "check-p99-µs-beside")
	b.ReportMetric(median(slower), "p99-ratio")
	b.ReportMetric(0, "ns/op")
}

// backupLoad is how long the load runs with and without backups.
const backupLoad = 5 * time.Second

// backupsUntil takes one backup after another until stop is closed.
func backupsUntil(b *testing.B, node *cluster.Node, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		default:
			backupOf(b, node)
		}
	}
}

// backupOf backs up a node in the same way as a scheduled backup, and returns how long that took.
func backupOf(b *testing.B, node *cluster.Node) time.Duration {
	b.Helper()
	start := time.Now()
	index, err := backup.OpenStorage(b.TempDir(), backup.Options{})
	if err != nil {
		b.Error(err)
		return 0
	}
	source := backup.NewSource(node.Store().Capture(), backup.Manifest{})
	if _, err := backup.Save(b.Context(), index, "a", func(w io.Writer) error { return source.Write(w) }); err != nil {
		b.Error(err)
	}
	return time.Since(start)
}

// growth returns the peak growth of this process's resident memory while f runs, in bytes.
func growth(f func()) int64 {
	before := anonymous()
	limit := before
	done := make(chan struct{})
	go func() { f(); close(done) }()
	for tick := time.Tick(10 * time.Millisecond); ; {
		select {
		case <-tick:
			limit = max(limit, resident())
		case <-done:
			return limit - before
		}
	}
}
