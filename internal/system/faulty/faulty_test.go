package faulty

import (
	"os/exec"
	"testing"
)

// Compiles the hooks, which are otherwise built only with their tag.
func TestFaults_Build(t *testing.T) {
	cmd := exec.Command("go", "build", "-tags", "faults", ".", "../../../cluster", "../../../check", "../../../store", "../../authz")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
