package authz

import (
	"testing"

	"github.com/pemba-authz/pemba/tuple"
)

// Expired tuples are still stored, but reads do not show them. So callers could not delete them one by one.
func TestDeleteMatching_DeletesExpiredTuples(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:old[expiration:2001-01-01T00:00:00Z]", "doc:b#viewer@user:ann")
	var done Deletion
	f := tuple.Filter{Type: "doc", ID: "a"}
	err := w.open().DeleteMatching(t.Context(), ann, DeleteMatchingRequest{Filter: f, AllowBroadFilter: true}, func(d Deletion) error { done = d; return nil })
	if err != nil || done.Deleted != 1 || !done.Complete {
		t.Fatalf("%+v, %v", done, err)
	}
}
