package main

import (
	"bufio"
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// TestCrash_ImportAndWatchResume kills a node with SIGKILL while one client imports a file and another one
// watches. Both must resume on their own. The import must write everything, and the watch must print each
// tuple exactly once.
func TestCrash_ImportAndWatchResume(t *testing.T) {
	const tuples, kills = 6000, 3
	seed, _ := harness.Simulation(t)
	t.Logf("PEMBA_SEED=%d", seed)
	c := &crash{t: t, rand: rand.New(rand.NewPCG(seed, 1)), dir: t.TempDir()}
	c.start()
	c.writeSchema()
	file := filepath.Join(c.dir, "tuples")
	harness.WriteFile(t, file, numberedTuples(tuples))

	watch := c.client("tuple", "watch", "--print-tokens")
	watched := bufio.NewScanner(watch.out)
	if !watched.Scan() || !strings.HasPrefix(watched.Text(), "token ") {
		t.Fatalf("the watch began with %q, %s", watched.Text(), watch.stderr)
	}

	transfer := c.client("import", file, "--batch-size", "20")
	imported := make(chan error, 1)
	go func() {
		err := transfer.cmd.Wait()
		if err != nil {
			// Otherwise the watch would wait forever.
			_ = watch.cmd.Process.Kill()
		}
		imported <- err
	}()

	seen, next := make(map[string]int), 0
	for done := 0; len(seen) < tuples; {
		if !watched.Scan() {
			t.Fatalf("the watch ended after %d tuples; the import: %s", len(seen), transfer.stderr)
		}
		if text, ok := strings.CutPrefix(watched.Text(), "+ "); ok {
			seen[text]++
		}
		if len(seen) > next && done < kills {
			done++
			next = len(seen) + 1 + c.rand.IntN(tuples/kills)
			c.kill()
			c.start()
		}
	}

	if err := <-imported; err != nil {
		t.Errorf("the import ended with %v: %s", err, transfer.stderr)
	}

	if err := watch.cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	for watched.Scan() {
		if text, ok := strings.CutPrefix(watched.Text(), "+ "); ok {
			seen[text]++
		}
	}
	_ = watch.cmd.Wait()
	if !strings.Contains(watch.stderr.String(), "\nresume with --start-token pt1_") {
		t.Errorf("the watch said %q", watch.stderr)
	}

	for i := range tuples {
		if text := numberedTuple(i); seen[text] != 1 {
			t.Errorf("%s was printed %d times", text, seen[text])
		}
	}
	c.kill()
}

func numberedTuple(i int) string { return fmt.Sprintf("doc:%d#viewer@user:ann", i) }

func numberedTuples(n int) string {
	var text strings.Builder
	for i := range n {
		text.WriteString(numberedTuple(i) + "\n")
	}
	return text.String()
}

// A clientProcess is a client command that runs as a separate process.
type clientProcess struct {
	cmd *exec.Cmd
	// out is the process's standard output.
	out *os.File
	// stderr is complete only after the process has ended.
	stderr *bytes.Buffer
}

// client starts a client of c's node. The client tolerates that the node is down for a while.
func (c *crash) client(args ...string) *clientProcess {
	c.t.Helper()
	out, end, err := os.Pipe()
	if err != nil {
		c.t.Fatal(err)
	}
	p := &clientProcess{cmd: exec.Command("pemba", append(args, "--addr", c.addr, "--timeout", "1m")...), out: out, stderr: &bytes.Buffer{}}
	p.cmd.Stdout, p.cmd.Stderr = end, p.stderr
	if err := p.cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	end.Close()
	c.t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		out.Close()
	})
	return p
}
