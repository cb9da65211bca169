package graph

import (
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/graph/threshold"
)

// Two chains of arrows that differ only at their ends look alike until the refinement has covered their whole length.
func TestSharedSearch_DistinguishesChainsOfAnyLength(t *testing.T) {
	for length := 1; length <= threshold.Default().MaxRefinements+4; length++ {
		schema := "definition user {}\ndefinition doc {\nrelation parent: doc\nrelation view0: user\nrelation edit0: user\n"
		tuples := "doc:0#view0@user:ann\ndoc:0#edit0@user:bob\n"
		for i := range length {
			schema += fmt.Sprintf("permission view%d = parent->view%d\npermission edit%[1]d = parent->edit%[2]d\n", i+1, i)
			tuples += fmt.Sprintf("doc:%d#parent@doc:%d\n", i+1, i)
		}
		w := newWorld(t, schema+"}", tuples)
		for permission, want := range map[string]Decision{"view": Allowed, "edit": Denied} {
			query := fmt.Sprintf("doc:%d#%s%[1]d@user:ann", length, permission)
			if a, err := w.runQuery(w.query(query)); err != nil || a.Decision != want {
				t.Errorf("%s: got %v and %v, want %v", query, a.Decision, err, want)
			}
		}
	}
}
