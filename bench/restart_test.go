//go:build linux

package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// BenchmarkRestart imports a population over gRPC into a node in a separate process. It then measures
// a restart after an orderly shutdown, and a restart after kill -9, which leaves more of the log to
// apply. It also reports the time of the import, and the time to restore a backup as a new node. It
// measures once, regardless of -benchtime.
//
//	PEMBA_BENCH_TUPLES=10000000 go test -run '^$' -bench 'Restart' -benchtime 1x -timeout 1h ./bench
func BenchmarkRestart(b *testing.B) {
	p := planned(b, Plan{Workload: IAM, Tuples: benchTuples(b)})
	f := newFleet(b)
	s := f.start("n1", freeAddr(b), "--admin-addr", "off")
	f.await("node n1", func(ctx context.Context) error { return s.isReady(ctx, 1) })
	used := s.processorTime()
	in, err := p.Install(b.Context(), s.dial(nil), "")
	if err != nil {
		b.Fatal(err)
	}
	reported := map[string]float64{
		"imported/s":          in.PerSecond,
		"import-cpu-ns/tuple": float64((s.processorTime() - used).Nanoseconds()) / float64(p.Size()),
	}
	want := s.status(b.Context()).GetAppliedRevision()
	for _, end := range []struct {
		name   string
		signal syscall.Signal
	}{{"stop", syscall.SIGTERM}, {"kill", syscall.SIGKILL}} {
		if err := s.cmd.Process.Signal(end.signal); err != nil {
			b.Fatal(err)
		}
		_ = s.cmd.Wait() // an error is expected after a kill
		start := time.Now()
		s = f.startIn(filepath.Dir(s.log), "n1", freeAddr(b), "--admin-addr", "off")
		f.await("node n1", func(ctx context.Context) error { return s.isReady(ctx, 1) })
		reported["s-after-"+end.name] = time.Since(start).Seconds()
		reported["cpu-s-after-"+end.name] = s.processorTime().Seconds()
		if got := s.status(b.Context()).GetAppliedRevision(); got < want {
			b.Errorf("revision %d after %s, was %d", got, end.name, want)
		}
	}
	reported["peak-B/tuple"] = float64(s.memory("VmHWM")) / float64(p.Size())
	<-time.After(8 * time.Second) // the program releases memory when it is idle
	reported["idle-B/tuple"] = float64(s.memory("RssAnon")) / float64(p.Size())
	reported["s-restored"] = f.restore(s)
	for b.Loop() { // the measurement does not repeat
	}
	for unit, value := range reported {
		b.ReportMetric(value, unit)
	}
	b.ReportMetric(0, "ns/op")
}

// restore makes a backup of s and returns the seconds from the start of its restore until the new
// node answers.
func (f *fleet) restore(s *process) float64 {
	f.b.Helper()
	dir := f.b.TempDir()
	archive := filepath.Join(dir, "archive")
	run := func(args ...string) {
		if out, err := exec.Command(f.program, args...).CombinedOutput(); err != nil {
			f.b.Fatalf("pemba %s: %v\n%s", args[0], err, out)
		}
	}
	run("backup", "--addr", s.addr, "--out", archive)
	start := time.Now()
	run("restore", archive, "--node-id", "n1", "--data-dir", filepath.Join(dir, "data"))
	restored := f.startIn(dir, "n1", freeAddr(f.b), "--admin-addr", "off")
	f.await("the restored node", func(ctx context.Context) error { return restored.isReady(ctx, 1) })
	return time.Since(start).Seconds()
}

// memory returns the named field of the process's status in /proc, such as "RssAnon", in bytes.
func (s *process) memory(name string) int64 {
	return procKilobytes(fmt.Sprintf("/proc/%d/status", s.cmd.Process.Pid), name) * 1024
}

// startWith starts a node with additional environment variables.
func (f *fleet) startWith(env map[string]string, name, addr string, args ...string) *process {
	f.b.Helper()
	for key, value := range env {
		previous, wasSet := os.LookupEnv(key)
		_ = os.Setenv(key, value)
		defer func() {
			_ = os.Unsetenv(key)
			if wasSet {
				_ = os.Setenv(key, previous)
			}
		}()
	}
	return f.start(name, addr, args...)
}
