//go:build external

package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/process"
	"github.com/pemba-authz/pemba/test/testcerts"
)

const vaultsPolicy = `schema: |-
  definition user {}
  definition vault {
    relation keeper: user
    permission open = keeper
  }
relationships: |-
`

// TestPython runs the files testdata/python/test_NAME.py with pytest. They test the client in the
// environments where Python programs typically run, and cover the methods that the shared scenarios do not
// call.
func TestPython(t *testing.T) {
	t.Parallel()
	var policy strings.Builder
	policy.WriteString(vaultsPolicy)
	for i := range 3000 {
		fmt.Fprintf(&policy, "  vault:v%d#keeper@user:ann\n", i)
	}
	file := harness.WriteFile(t, filepath.Join(t.TempDir(), "policy.yaml"), policy.String())
	ca := testcerts.New(t)
	cert, key := ca.Issue("node", 1)
	plain := process.StartNode(t, process.Pemba(t, "serve", "--data-dir", filepath.Join(t.TempDir(), "data"), "--load", file, "--max-connection-age", "0"))
	secure := process.StartNode(t, process.Pemba(t, "serve", "--data-dir", filepath.Join(t.TempDir(), "data"), "--load", file,
		"--tls-cert", cert, "--tls-key", key, "--max-connection-age", "0"))
	env := append(os.Environ(), "PEMBA_URL=http://"+plain.AwaitReady(), "PEMBA_TLS_URL=https://"+secure.AwaitReady(), "SSL_CERT_FILE="+ca.File,
		"NODE_CERT_FILE="+cert, "NODE_KEY_FILE="+key, "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1")

	for _, name := range []string{"gunicorn", "processes", "loops", "fastapi", "network", "cancellation", "api"} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.Command("python3", "-m", "pytest", "--quiet", "-p", "no:cacheprovider", "test_"+name+".py")
			cmd.Dir, cmd.Env = "testdata/python", env
			process.Run(t, cmd)
		})
	}
	t.Run("uvloop", func(t *testing.T) {
		cmd := exec.Command(recentProgram(t, "python3"), "-m", "pytest", "--quiet", "-p", "no:cacheprovider",
			"test_cancellation.py", "test_loops.py", "test_network.py")
		cmd.Dir, cmd.Env = "testdata/python", append(env, "USE_UVLOOP=1", "PYTHONPATH="+harness.Must(filepath.Abs("../../../sdk/python")))
		process.Run(t, cmd)
	})
}

// recentProgram returns the path of a program from conda-forge, which is much newer than Debian's. Without one, it skips the test.
func recentProgram(t *testing.T, name string) string {
	dir := os.Getenv("RECENT_PROGRAMS")
	if dir == "" {
		t.Skip("set RECENT_PROGRAMS to a directory with recent versions of Python and Node.js, as .ci/run does")
	}
	return filepath.Join(dir, name)
}
