package faulty

import (
	"os/exec"
	"testing"
)

// TestFaults_Build compiles the hooks, which are otherwise built only with their tag. A short run
// leaves out the packages that call them.
func TestFaults_Build(t *testing.T) {
	args := []string{"build", "-tags", "faults", "."}
	if !testing.Short() {
		args = append(args, "../../../cluster", "../../../check", "../../../store", "../../../authz")
	}
	cmd := exec.Command("go", args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
