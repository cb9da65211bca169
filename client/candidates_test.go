package client

import (
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/testserver"
	"github.com/pemba-authz/pemba/tuple"
)

// Without Through, the server lists objects.
func TestListCandidates_AcceptsAListOfObjects(t *testing.T) {
	node := testserver.Open(t)
	node.WriteSchema(schema)
	c := dial(t, Config{Addrs: []string{node.Serve(testserver.Config{}).Addr}})
	token := touch(t, c, "doc:a#owner@user:ann", "doc:b#viewer@user:ann[adult]")
	for _, through := range [][]string{nil, {"owner"}} {
		r := CandidatesRequest{Type: "doc", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"},
			Through: through, Consistency: AtLeast(token), Limit: 2}
		found, err := c.ListCandidates(within(t, time.Minute), r)
		slices.Sort(found.IDs)
		if err != nil || found.TooMany || !slices.Equal(found.IDs, []string{"a", "b"}) {
			t.Errorf("through %v: %+v, %v", through, found, err)
		}
		r.Limit = 1
		if found, err := c.ListCandidates(within(t, time.Minute), r); err != nil || !found.TooMany || len(found.IDs) > 0 {
			t.Errorf("through %v, above the limit: %+v, %v", through, found, err)
		}
	}
}
