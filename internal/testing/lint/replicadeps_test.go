package lint

import (
	"os/exec"
	"strings"
	"testing"
)

// Services that hold a copy of the tuples contain neither Raft nor a server.
func TestImports_ReplicasContainNoRaft(t *testing.T) {
	cmd := exec.Command("go", "list", "-deps", "./client/replica")
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	deps := strings.Fields(string(out))
	for _, dep := range deps {
		own, _ := strings.CutPrefix(dep, module+"/")
		if isOrBelow(dep, "github.com/hashicorp/raft") || isOrBelow(dep, "go.etcd.io/bbolt") || own == "cluster" || within(own, []string{"server", "internal/api"}) {
			t.Errorf("client/replica depends on %s", dep)
		}
	}
	if len(deps) < 100 {
		t.Errorf("only %d dependencies", len(deps))
	}
}
