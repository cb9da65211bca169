package oracle_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestOracle_CatchesBug injects a rare wrong answer into the shortcut for unions.
// The tests of this package must detect it.
func TestOracle_CatchesBug(t *testing.T) {
	if os.Getenv("PEMBA_SIM") == "" {
		t.Skip("takes a minute; set PEMBA_SIM")
	}
	cmd := exec.Command("go", "test", "-count=1", "-tags", "faults", "-run", "^TestOracle_WalkAgrees$", ".")
	cmd.Env = append(os.Environ(), "PEMBA_FAULT=search-denies", "PEMBA_SIM=3m")
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "walk_test.go") {
		t.Errorf("got the result %v, want a failure in walk_test.go\n%s", err, out)
	}
}
