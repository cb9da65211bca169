package opscmd

import (
	"strings"
	"testing"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store"
)

func TestUpgradeCheck_SaysUntilWhenRollbackIsPossible(t *testing.T) {
	nodes := func(n int) []*pb.NodeStatus { return make([]*pb.NodeStatus, n) }
	for want, c := range map[string]struct {
		status *pb.StatusResponse
		level  int
	}{
		"the feature level does not change": {&pb.StatusResponse{Nodes: nodes(3)}, store.FeatureLevel},
		"none: a single node":               {&pb.StatusResponse{Nodes: nodes(1)}, store.FeatureLevel - 1},
		"--release":                         {&pb.StatusResponse{Nodes: nodes(3), LevelHeld: true}, store.FeatureLevel - 1},
		"until all nodes are upgraded":      {&pb.StatusResponse{Nodes: nodes(3)}, store.FeatureLevel - 1},
	} {
		if got := rollbackText(c.status, c.level); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestUpgradeCheck_RefusesAnOlderProgram(t *testing.T) {
	for level, fails := range map[int32]bool{store.FeatureLevel - 1: false, store.FeatureLevel: false, store.FeatureLevel + 1: true} {
		u := &upgradeCheck{}
		n := &pb.NodeStatus{Id: "n1", Ready: true, Level: level, Version: "v1"}
		if got := u.compareVersions(&pb.StatusResponse{Ready: true, LeaderId: "n1", Nodes: []*pb.NodeStatus{n}}); got != int(level) || u.failed != fails {
			t.Errorf("level %d: got %d, %v", level, got, u.lines)
		}
	}
}
