//go:build unix

package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/freeport"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
)

const (
	// fullLimit is the memory limit of each node, in MB.
	fullLimit = 300

	// fullHeadroom is how many MB the operating system grants a node beyond fullLimit. The system limits
	// address space, and Go reserves about 70 MB that it never touches.
	fullHeadroom = 100
)

// A fullCluster is a cluster of three processes that the test fills to their memory limit. The operating
// system kills a process that far exceeds its limit.
type fullCluster struct {
	t   *testing.T
	dir string

	// addrs holds the client addresses, and ports holds the addresses of the node ports.
	addrs []string
	ports []string

	nodes [3]*process.Node
}

// TestSim_FullCluster imports far more tuples than three nodes have memory for. No node may die, not even
// when all are killed and restarted while they are full. Checks must keep working, and after some tuples
// are deleted, another import must succeed. The test takes minutes.
func TestSim_FullCluster(t *testing.T) {
	if _, length := harness.Simulation(t); length == 0 {
		t.Skip("PEMBA_SIM is not set")
	}
	f := &fullCluster{t: t, dir: t.TempDir()}
	for range f.nodes {
		f.addrs, f.ports = append(f.addrs, freeport.Addr()), append(f.ports, freeport.Addr())
	}
	f.start()
	f.run(strings.NewReader(crashSchema), "schema", "write", "-")

	stop := f.check()
	output, err := f.try(tuplesFrom(0, 2_500_000), "import", "-", "--id", "too-much")
	f.alive()
	if err == nil || !strings.Contains(output, "memory is almost full") {
		t.Fatalf("an import that does not fit ends with %v:\n%s", err, output)
	}
	var used, limit int64
	for _, n := range f.status().GetNodes() {
		used, limit = max(used, n.GetMemoryUsedBytes()), n.GetMemoryLimitBytes()
	}
	tuples := importedBefore(t, output)
	t.Logf("full with %d tuples, %d %% of the memory", tuples, 100*used/limit)
	if used < limit*6/10 {
		t.Errorf("full with %d of %d bytes in use", used, limit)
	}
	stop()

	f.alive()
	f.kill()
	f.start()
	stop = f.check()
	defer stop()
	f.run(tuplesFrom(0, tuples*4/10), "tuple", "delete", "-")
	startedAt := time.Now()
	for {
		if output, err = f.try(tuplesFrom(tuples, tuples/4), "import", "-", "--id", "more"); err == nil {
			break
		}
		if time.Since(startedAt) > 5*time.Minute {
			t.Fatalf("writes do not resume after deletions: %s", output)
		}
		<-time.After(time.Second)
	}
	t.Logf("a quarter as much again fits %v after the deletions", time.Since(startedAt).Round(time.Second))
	f.alive()
}

var imported = regexp.MustCompile(`(\d+) tuples were written before this error`)

// importedBefore returns how many tuples an import says it has written before it failed.
func importedBefore(t *testing.T, output string) int {
	t.Helper()
	m := imported.FindStringSubmatch(output)
	if m == nil {
		t.Fatalf("the import does not say how many tuples it has written:\n%s", output)
	}
	n, err := strconv.Atoi(m[1])
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// tuplesFrom returns n tuples, one on each line.
func tuplesFrom(first, n int) io.Reader {
	r, w := io.Pipe()
	go func() {
		for i := range n {
			if _, err := fmt.Fprintf(w, "doc:d%09d#viewer@user:u%06d\n", first+i, (first+i)%500_000); err != nil {
				return
			}
		}
		w.Close()
	}()
	return r
}

// start starts all nodes, and waits until they are ready.
func (f *fullCluster) start() {
	f.t.Helper()
	for i := range f.nodes {
		id := fmt.Sprint("n", i+1)
		limited := fmt.Sprintf(`ulimit -s 1024 && ulimit -d %d && exec pemba serve "$@"`, (fullLimit+fullHeadroom)*1000_000/1024)
		f.nodes[i] = process.StartNode(f.t, exec.Command("sh", "-c", limited, "sh", "--node-id", id, "--data-dir", filepath.Join(f.dir, id),
			"--listen", f.addrs[i], "--raft-addr", f.ports[i], "--join", strings.Join(f.addrs, ","), "--bootstrap-expect", "3",
			"--memory-limit", fmt.Sprint(fullLimit, "MB")))
	}
	f.run(nil, "cluster", "status", "--wait", "--voters", "3")
}

// kill kills all nodes with SIGKILL.
func (f *fullCluster) kill() {
	for _, node := range f.nodes {
		node.Stop(os.Kill, -1)
	}
}

// alive fails the test if a node has ended.
func (f *fullCluster) alive() {
	f.t.Helper()
	for i, node := range f.nodes {
		if node.HasExited() {
			f.t.Fatalf("node n%d has ended", i+1)
		}
	}
}

// try runs a client command and returns its output.
func (f *fullCluster) try(in io.Reader, args ...string) (string, error) {
	c := exec.Command("pemba", append(args, "--addr", strings.Join(f.addrs, ","), "--timeout", "5m")...)
	var output bytes.Buffer
	c.Stdin, c.Stdout, c.Stderr = in, &output, &output
	err := c.Run()
	return output.String(), err
}

// run runs a client command, and stops the test if it fails.
func (f *fullCluster) run(in io.Reader, args ...string) {
	f.t.Helper()
	if output, err := f.try(in, args...); err != nil {
		f.alive()
		f.t.Fatalf("pemba %s: %v\n%s", strings.Join(args, " "), err, output)
	}
}

func (f *fullCluster) status() *pb.GetStatusResponse {
	f.t.Helper()
	c := dialPlaintext(f.t, f.addrs[0])
	reply, err := pb.NewClusterServiceClient(c).GetStatus(f.t.Context(), &pb.GetStatusRequest{IncludeNodes: true})
	if err != nil {
		f.t.Fatal(err)
	}
	return reply
}

// check keeps sending checks to every node until stop is called. It fails the test if a node serves no check
// for a minute.
func (f *fullCluster) check() (stop func()) {
	ctx, cancel := context.WithCancel(f.t.Context())
	var checking sync.WaitGroup
	for _, addr := range f.addrs {
		checking.Go(func() {
			c := dialPlaintext(f.t, addr)
			lastResponse := time.Now()
			for sent := 0; ctx.Err() == nil; sent++ {
				within, cancel := context.WithTimeout(ctx, 10*time.Second)
				_, err := pb.NewPermissionServiceClient(c).Check(within, &pb.CheckRequest{
					Object: &pb.Object{Type: "doc", Id: fmt.Sprint(sent)}, Permission: "viewer", Subject: &pb.Subject{Type: "user", Id: "ann"},
				})
				cancel()
				if err == nil {
					lastResponse = time.Now()
				} else if ctx.Err() == nil && time.Since(lastResponse) > time.Minute {
					f.t.Errorf("%s answers nothing: %v", addr, err)
					return
				}
				<-time.After(20 * time.Millisecond)
			}
		})
	}
	return func() {
		cancel()
		checking.Wait()
	}
}
