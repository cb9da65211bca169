package opscmd

import (
	"errors"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/server"
)

// This test checks only the text. The drill in the runbook executes the steps for a cluster member.
func TestReplacementSteps_FitTheNode(t *testing.T) {
	for name, c := range map[string]struct {
		cluster        server.ClusterConfig
		want, unwanted string
	}{
		"member":         {server.ClusterConfig{RaftAddr: ":7070", Join: []string{"a:1"}}, "pemba cluster remove n7\n", "add --join"},
		"without --join": {server.ClusterConfig{RaftAddr: ":7070"}, "add --join", "ARCHIVE"},
		"single node":    {server.ClusterConfig{}, "my data' --node-id n7\n", "cluster remove"},
	} {
		err := withReplacementSteps(cluster.ErrNeedsReplacement, &server.Config{NodeID: "n7", DataDir: "my data", Cluster: c.cluster})
		var steps *cli.HintError
		if !errors.As(err, &steps) {
			t.Fatalf("%s: got the error %v without steps", name, err)
		}
		if !strings.Contains(steps.Hint, c.want) || strings.Contains(steps.Hint, c.unwanted) {
			t.Errorf("%s: got these steps, want %q and not %q:\n%s", name, c.want, c.unwanted, steps.Hint)
		}
	}
}

func TestReplacementSteps_AreOmittedIfARestartIsEnough(t *testing.T) {
	var steps *cli.HintError
	if err := withReplacementSteps(server.ErrFailed, &server.Config{}); errors.As(err, &steps) {
		t.Errorf("got the steps %q, want none", steps.Hint)
	}
}
