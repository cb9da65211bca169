//go:build external && linux

package rowfilter

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/test/process"
)

var setting = flag.String("setting", "smoke", "size of the data: full, or smoke to verify only that the benchmark works")

func TestMain(m *testing.M) { process.Main(m) }

// TestListPage_Report prints the report of measure.py, which fails if a page or a total is wrong.
func TestListPage_Report(t *testing.T) {
	// Without parallel workers, one process does all the work of a query, so its CPU time is the query's cost.
	database := pgtest.Start(t, "shared_buffers=256MB", "max_parallel_workers_per_gather=0", "jit=off", "autovacuum=off").NewDatabase(t)
	// The benchmark repeats its requests, so a cache would make the page check look free.
	node := process.StartNode(t, process.Pemba(t, "serve", "--data-dir", filepath.Join(t.TempDir(), "data"), "--cache-size", "0",
		"--load", "../../examples/saas.yaml"))

	cmd := exec.CommandContext(t.Context(), "/usr/bin/python3", "-B", "measure.py", "--setting", *setting, "--database", database.OwnerURL,
		"--binary", process.Binary(t), "--addr", node.AwaitReady(), "--pid", strconv.Itoa(node.PID()))
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../sdk/python")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	harness.NoError(t, cmd.Run())
}
