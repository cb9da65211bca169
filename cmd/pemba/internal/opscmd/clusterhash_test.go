package opscmd

import (
	"strings"
	"testing"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestHashFaults_NameTheNodes(t *testing.T) {
	for want, third := range map[string]*pb.NodeStatus{
		"": {Id: "n3", Hash: "aa"},
		"the hashes differ: aa on n1 and n2, bb on n3": {Id: "n3", Hash: "bb"},
		"node n3 has no hash: its data is damaged":     {Id: "n3", HashProblem: "its data is damaged"},
	} {
		got := strings.Join(hashFaults([]*pb.NodeStatus{{Id: "n1", Hash: "aa"}, {Id: "n2", Hash: "aa"}, third}), "; ")
		if got != want {
			t.Errorf("got the faults %q, want %q", got, want)
		}
	}
}
