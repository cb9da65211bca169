package graph

import (
	"fmt"
	"strings"
	"testing"
)

// If a permission depends on everything below an object, the check is answered from the subject's side
// when that is cheaper.
func TestReverse_AnswersWhatAWalkWouldReadFor(t *testing.T) {
	const folders = 20_000
	var tuples strings.Builder
	for i := 1; i < folders; i++ {
		fmt.Fprintf(&tuples, "folder:f%d#parent@folder:f%d\nfolder:f%d#child@folder:f%d\n", i, (i-1)/10, (i-1)/10, i)
	}
	fmt.Fprintf(&tuples, "folder:f%d#viewer@user:ann\n", folders-1)
	fmt.Fprintf(&tuples, "folder:f%d#viewer@user:cid[open]\n", folders-1)
	fmt.Fprintf(&tuples, "folder:f%d#viewer@user:old[expiration:2020-01-01T00:00:00Z]\n", folders-1)
	w := newWorld(t, `
		use expiration
		caveat open(n int) { n > 0 }
		definition user {}
		definition folder {
			relation parent: folder
			relation child: folder
			relation viewer: user | user with open | user with expiration
			relation banned: user
			permission view = viewer + parent->view
			permission waymark = view + child->waymark
			permission allowed = waymark - banned
		}`, tuples.String())
	for _, test := range []struct {
		question string
		want     Decision
		maxReads int
	}{
		{"folder:f0#waymark@user:ann", Allowed, 3 * expensiveWalk},
		{"folder:f1#waymark@user:ann", Allowed, 3 * expensiveWalk},
		{"folder:f2#waymark@user:ann", Denied, 3 * expensiveWalk},
		{"folder:f0#waymark@user:nobody", Denied, 3 * expensiveWalk},
		{"folder:f0#waymark@user:old", Denied, 3 * expensiveWalk},
		{"folder:f0#allowed@user:nobody", Denied, 3 * expensiveWalk},
		{"folder:f0#waymark@user:cid", Conditional, 10 * folders}, // only the walk names what is missing
	} {
		a, err := w.ask(w.question(test.question))
		if err != nil || a.Decision != test.want || a.Reads > test.maxReads {
			t.Errorf("%s: %+v, %v, want %v", test.question, a, err, test.want)
		}
	}
}
