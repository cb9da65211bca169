package opscmd

import (
	"strings"
	"testing"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestHashProblems_NameTheNodes(t *testing.T) {
	const differ = "the hashes differ: aa on n1 and n2, bb on n3 (a node that differs from a majority exits, and must be replaced)"
	for name, c := range map[string]struct {
		third *pb.NodeStatus
		want  string
	}{
		"equal":                 {&pb.NodeStatus{Reachable: true, Version: "v1", Hash: "aa"}, ""},
		"different":             {&pb.NodeStatus{Reachable: true, Version: "v1", Hash: "bb"}, differ},
		"different and gone":    {&pb.NodeStatus{Hash: "bb", ErrorMessage: "no answer"}, differ},
		"another version":       {&pb.NodeStatus{Reachable: true, Version: "v2", Hash: "bb"}, ""},
		"down":                  {&pb.NodeStatus{HashErrorMessage: "no answer", ErrorMessage: "no answer"}, ""},
		"wrong index":           {&pb.NodeStatus{Reachable: true, Version: "v1", HashErrorMessage: "damaged"}, "node n3 has no hash: damaged"},
		"wrong index, and gone": {&pb.NodeStatus{HashErrorMessage: "damaged", ErrorMessage: "no answer"}, "node n3 has no hash: damaged"},
	} {
		c.third.Id = "n3"
		nodes := []*pb.NodeStatus{{Id: "n1", Version: "v1", Hash: "aa"}, {Id: "n2", Version: "v1", Hash: "aa"}, c.third}
		if got := strings.Join(hashProblems(nodes), "; "); got != c.want {
			t.Errorf("%s: got the faults %q, want %q", name, got, c.want)
		}
	}
}

func TestHashProblems_CompareWithinEachVersion(t *testing.T) {
	got := hashProblems([]*pb.NodeStatus{{Id: "n1", Version: "v1", Hash: "aa"}, {Id: "n2", Version: "v2", Hash: "bb"}, {Id: "n3", Version: "v2", Hash: "cc"}})
	if want := "the hashes differ: bb on n2, cc on n3 "; len(got) != 1 || !strings.HasPrefix(got[0], want) {
		t.Errorf("got the faults %q, want one that begins with %q", got, want)
	}
}
