//go:build linux

package histories

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// stopOnError fails the test if err is not nil. Outside CI, an unavailable fault only skips it.
func stopOnError(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, errUnavailable) {
		harness.NoError(t, err)
		return
	}
	const advice = "run the test as root or in a privileged container, with iproute2 and e2fsprogs"
	if ci := os.Getenv("CI"); ci != "" && ci != "false" {
		t.Fatalf("%v; %s", err, advice)
	}
	t.Skipf("%v; %s", err, advice)
}

// requireFault skips or fails the test, as stopOnError does, if check reports that separate networks or disks
// are unavailable.
func requireFault(t *testing.T, check func() error) {
	t.Helper()
	if testing.Short() {
		t.Skip("needs root and more programs than Go")
	}
	if err := check(); err != nil {
		stopOnError(t, fmt.Errorf("%w: %w", errUnavailable, err))
	}
}

// With an empty PATH, not even root can create networks or disks.
func TestUnavailableFaults_SkipOrFailInCI(t *testing.T) {
	tests := []string{"TestHistory_Edges", "TestHistory_Cluster", "TestDisk_LosesPower", "TestNetwork_CutIsOneWay"}
	for ci, want := range map[string]string{"": "SKIP", "true": "FAIL"} {
		cmd := exec.Command(harness.Must(os.Executable()), "-test.v", "-test.run", "^("+strings.Join(tests, "|")+")$")
		cmd.Env = append(os.Environ(), "PATH=", "CI="+ci, "PEMBA_BINARY=/bin/false", "PEMBA_SIM=")
		out, _ := cmd.CombinedOutput()
		for _, test := range tests {
			if !strings.Contains(string(out), "--- "+want+": "+test) {
				t.Errorf("CI=%s: want %s for %s, got:\n%s", ci, want, test, out)
			}
		}
		if got := strings.Count(string(out), errUnavailable.Error()); got != len(tests) {
			t.Errorf("CI=%s: got %d explanations, want %d:\n%s", ci, got, len(tests), out)
		}
	}
}

func TestPlan_RejectsFaultsThatItsSetupLacks(t *testing.T) {
	for _, name := range []string{"kil", "power loss", "cut off", "slow disk"} {
		p := plan{setup: setup{nodes: 3}, faults: []string{"kill", name}}
		if err := p.checkFaults(); err == nil || errors.Is(err, errUnavailable) {
			t.Errorf("%s: got %v, want an error about the plan", name, err)
		}
	}
}
