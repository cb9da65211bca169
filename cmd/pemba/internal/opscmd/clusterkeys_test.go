package opscmd

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestHealthCriteria_ReportsDifferentKeys(t *testing.T) {
	for name, tc := range map[string]struct {
		criteria healthCriteria
		// keySet and age describe the node n3. The other nodes have had the set 1 for an hour.
		keySet int32
		age    time.Duration
		// faults counts without --wait, and problems with it.
		faults, problems int
	}{
		"same keys":          {keySet: 1, age: time.Hour},
		"unknown keys":       {keySet: 0},
		"recent difference":  {keySet: 3, age: 59 * time.Second, problems: 1},
		"lasting difference": {keySet: 3, age: 61 * time.Second, faults: 1, problems: 1},
		"ignored difference": {keySet: 3, age: time.Hour, criteria: healthCriteria{ignoresKeys: true}},
	} {
		r := healthyStatus()
		for _, n := range r.Nodes {
			n.KeySet, n.KeySetAge = 1, durationpb.New(time.Hour)
		}
		r.Nodes = append(r.Nodes, &pb.NodeStatus{Id: "n3", Ready: true, KeySet: tc.keySet, KeySetAge: durationpb.New(tc.age)})
		faults, problems := tc.criteria.faults(r), tc.criteria.problems(r)
		if len(faults) != tc.faults || len(problems) != tc.problems {
			t.Errorf("%s: got the faults %q and the problems %q, want %d and %d", name, faults, problems, tc.faults, tc.problems)
		}
		if want := "(n1, n2 versus n3)"; len(problems) > 0 && !strings.Contains(problems[0], want) {
			t.Errorf("%s: got %q, want it to contain %q", name, problems[0], want)
		}
	}
}
