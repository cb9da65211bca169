package opscmd

import (
	"strings"
	"testing"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestUpgradeCheck_SaysUntilWhenRollbackIsPossible(t *testing.T) {
	nodes := func(n int) []*pb.NodeStatus { return make([]*pb.NodeStatus, n) }
	u := &upgradeCheck{supported: 2}
	for want, status := range map[string]*pb.GetStatusResponse{
		"the feature level does not change": {Nodes: nodes(3), FeatureLevel: 2},
		"none: a single node":               {Nodes: nodes(1), FeatureLevel: 1},
		"--release":                         {Nodes: nodes(3), FeatureLevel: 1, FeatureLevelHeld: true},
		"the feature level rises to 2":      {Nodes: nodes(3), FeatureLevel: 1},
	} {
		if got := u.rollbackText(status); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestUpgradeCheck_RejectsAnOlderProgram(t *testing.T) {
	for level, wantFailed := range map[int32]bool{1: false, 2: false, 3: true} {
		u := &upgradeCheck{supported: 2}
		n := &pb.NodeStatus{Id: "n1", Reachable: true, Ready: true, MaxFeatureLevel: level, Version: "v1"}
		u.compareVersions(&pb.GetStatusResponse{Ready: true, LeaderId: "n1", FeatureLevel: level, Nodes: []*pb.NodeStatus{n}})
		if u.failed != wantFailed {
			t.Errorf("a cluster of level %d: failed = %v, want %v; report: %v", level, u.failed, wantFailed, u.results)
		}
	}
}
