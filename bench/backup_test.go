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

// BenchmarkBackup measures backups of a population to a file, and Raft snapshots of it, in turns. It
// also reports the additional memory during a backup, and the latency of 2,000 checks per second, with
// 200 writes of 10 tuples, with and without a running backup. Node and clients share the process.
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

// backupsUntil takes one backup after the other.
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

// backupOf does what a scheduled backup does.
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

// growth returns by how many bytes the resident memory of this process grows while f runs, at most.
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
