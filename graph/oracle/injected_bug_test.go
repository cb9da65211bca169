package oracle_test

import (
	"os"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/bugs"
)

// TestOracle_CatchesBug injects wrong results into the optimized code paths. The tests of this package must
// detect them.
func TestOracle_CatchesBug(t *testing.T) {
	if os.Getenv("PEMBA_SIM") == "" {
		t.Skip("takes a minute; set PEMBA_SIM")
	}
	for _, bug := range []string{"search-denies", "search-misses-bans"} {
		out, err := bugs.RunTest(t, bug, "TestOracle_WalkAgrees")
		if err == nil || !strings.Contains(out, "walk_test.go") {
			t.Errorf("%s: got the result %v, want a failure in walk_test.go\n%s", bug, err, out)
		}
	}
}
