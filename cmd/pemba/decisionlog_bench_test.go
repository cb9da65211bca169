//go:build linux

package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const measuredSchema = `definition user {}
definition group { relation member: user | group#member }
definition folder { relation viewer: group#member }
definition document {
	relation folder: folder
	relation banned: user
	permission view = folder->viewer - banned
}`

// A measuredServer is a process with 100,000 documents and 10,000 users in nested groups.
type measuredServer struct {
	pid    int
	client pb.PermissionServiceClient
}

func startMeasured(b *testing.B, program string, flags ...string) measuredServer {
	dir := b.TempDir()
	server := exec.Command(program, append([]string{"serve", "--listen", "127.0.0.1:0", "--addr-file", "addr", "--admin-addr", "127.0.0.1:0"}, flags...)...)
	server.Dir = dir
	if err := server.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = server.Process.Kill()
		_ = server.Wait()
	})
	addr, err := awaitFile(filepath.Join(dir, "addr"))
	if err != nil {
		b.Fatal(err)
	}
	var tuples strings.Builder
	for i := range 100_000 {
		fmt.Fprintf(&tuples, "document:d%d#folder@folder:f%d\n", i, i%10_000)
	}
	for i := range 10_000 {
		fmt.Fprintf(&tuples, "folder:f%[1]d#viewer@group:g%[2]d#member\ngroup:g%[3]d#member@user:u%[1]d\n", i, i%100, 100+i%900)
	}
	for i := 1; i < 1000; i++ {
		fmt.Fprintf(&tuples, "group:g%d#member@group:g%d#member\n", i/10, i)
	}
	for _, step := range [][2]string{{"schema write", measuredSchema}, {"import", tuples.String()}} {
		load := exec.Command("pemba", append(strings.Fields(step[0]), "--addr", addr, "-")...)
		load.Stdin = strings.NewReader(step[1])
		if out, err := load.CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, out)
		}
	}
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { conn.Close() })
	return measuredServer{server.Process.Pid, pb.NewPermissionServiceClient(conn)}
}

// cpuTime returns the total CPU time of the server's threads, in nanoseconds.
func (s measuredServer) cpuTime(b *testing.B) (sum float64) {
	names, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", s.pid))
	for _, name := range names {
		text, _ := os.ReadFile(name)
		first, _, _ := strings.Cut(string(text), " ")
		n, _ := strconv.ParseFloat(first, 64)
		sum += n
	}
	if sum == 0 {
		b.Skip("the kernel does not report CPU time in schedstat")
	}
	return sum
}

// measure returns the server's CPU time per check, for random questions in batches of the given size.
func (s measuredServer) measure(b *testing.B, seed uint64, size int) float64 {
	const callers = 32
	// Each caller sends this many requests.
	requests := 100 + 300/size
	before := s.cpuTime(b)
	var all sync.WaitGroup
	for caller := range uint64(callers) {
		all.Go(func() {
			r, items := rand.New(rand.NewPCG(seed, caller)), make([]*pb.BatchCheckItem, size)
			for range requests {
				for i := range items {
					items[i] = &pb.BatchCheckItem{Object: &pb.Object{Type: "document", Id: "d" + strconv.Itoa(r.IntN(100_000))},
						Permission: "view", Subject: &pb.Subject{Type: "user", Id: "u" + strconv.Itoa(r.IntN(10_000))}}
				}
				var err error
				if size == 1 {
					_, err = s.client.Check(b.Context(), &pb.CheckRequest{Object: items[0].Object, Permission: "view", Subject: items[0].Subject})
				} else {
					_, err = s.client.BatchCheck(b.Context(), &pb.BatchCheckRequest{Items: items})
				}
				if err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	return (s.cpuTime(b) - before) / float64(callers*requests*size)
}

// BenchmarkDecisionLog reports a server's CPU time per check without a decision log. It also reports
// the median ratios to that time when the log records all decisions, and when it records 1 %. If
// $BASELINE names another build, it compares the server without a log to that build. Run it with
// -benchtime 20x.
func BenchmarkDecisionLog(b *testing.B) {
	plain := startMeasured(b, "pemba")
	pairs := map[string][2]measuredServer{
		"all/off":    {startMeasured(b, "pemba", "--decision-log", "log"), plain},
		"sample/off": {startMeasured(b, "pemba", "--decision-log", "log", "--decision-sample", "allowed=0.01,denied=0.01"), plain},
	}
	if program := os.Getenv("BASELINE"); program != "" {
		pairs["off/baseline"] = [2]measuredServer{plain, startMeasured(b, program)}
	}
	for _, size := range []int{1, 100} {
		b.Run(fmt.Sprint("batch=", size), func(b *testing.B) {
			samples := map[string][]float64{}
			for b.Loop() {
				samples["cpu-ns/check"] = append(samples["cpu-ns/check"], plain.measure(b, rand.Uint64(), size))
				for name, pair := range pairs {
					var times [2]float64
					seed := rand.Uint64()
					for _, i := range rand.Perm(2) {
						times[i] = pair[i].measure(b, seed, size)
					}
					samples[name] = append(samples[name], times[0]/times[1])
				}
			}
			for name, values := range samples {
				slices.Sort(values)
				b.ReportMetric(values[len(values)/2], name)
			}
		})
	}
}
