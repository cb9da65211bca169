package lint

import (
	"os/exec"
	"strings"
	"testing"
)

// A service that embeds a replica must not link Raft, an S3 client or the server.
func TestImports_ReplicasLinkNoServerCode(t *testing.T) {
	serverOnly := []string{
		"github.com/hashicorp/raft", "go.etcd.io/bbolt", "github.com/minio", "filippo.io/age",
		"cluster", "pglog", "server", "api", "store/backup",
	}
	cmd := exec.Command("go", "list", "-deps", "./replica")
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	deps := strings.Fields(string(out))
	for _, dep := range deps {
		own, _ := strings.CutPrefix(dep, module+"/")
		if within(own, serverOnly) {
			t.Errorf("replica depends on %s", dep)
		}
	}
	if len(deps) < 100 {
		t.Errorf("got %d dependencies, want at least 100", len(deps))
	}
}
