package replica

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/bugs"
	"github.com/pemba-authz/pemba/test/harness"
)

// TestHistory_CatchesBug makes the server lose one change in 1,000. Comparing decisions must detect that,
// and so must the tuple count that a running replica checks.
func TestHistory_CatchesBug(t *testing.T) {
	if os.Getenv("PEMBA_SIM") == "" {
		t.Skip("takes minutes; set PEMBA_SIM")
	}
	for test, want := range map[string]string{
		"TestHistory_LocalDecisionsMatchTheServer": ": server ", "TestReplica_CountsLostChanges": "--- PASS",
	} {
		if out, err := bugs.RunTest(t, "replica-loses", test); !strings.Contains(out, want) {
			t.Errorf("%s has not caught it: %v\n%s", test, err, out)
		}
	}
}

// With the bug, some of 100,000 new tuples are lost. The server counts them once a minute.
func TestReplica_CountsLostChanges(t *testing.T) {
	if os.Getenv("PEMBA_FAULT") != "replica-loses" {
		t.Skip("TestHistory_CatchesBug runs it")
	}
	w := newWorld(t)
	r := w.open(Config{})
	for i := range 100 {
		tuples := make([]string, 1000)
		for j := range tuples {
			tuples[j] = fmt.Sprintf("document:%d-%d#viewer@user:ann", i, j)
		}
		w.touch(tuples...)
	}
	harness.Eventually(t, "a lost change is found", func() bool { return r.Status().Lost > 0 })
}
