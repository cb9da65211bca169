package authz

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

func TestWrite_CountsAlsoWhenItIsRetried(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:same", "doc:a#viewer@user:narrowed", "doc:a#viewer@user:gone", "doc:a#viewer@user:renewed[expiration:2001-01-01T00:00:00Z]")
	r := WriteRequest{RequestID: uuid.Must(uuid.NewV7()).String(), Updates: append(
		updates(t, Touch, "doc:a#viewer@user:same", "doc:a#viewer@user:narrowed[near]", "doc:a#viewer@user:new", "doc:a#viewer@user:renewed"),
		updates(t, Delete, "doc:a#viewer@user:gone", "doc:a#viewer@user:Gone")...)}
	for range 2 {
		got, err := w.open().Write(t.Context(), ann, r)
		if want := (WriteCounts{Created: 2, Changed: 1, Deleted: 1, Unchanged: 2}); err != nil || got.Counts != want {
			t.Errorf("%+v, %v", got.Counts, err)
		}
	}
}

func TestWrite_UpdatesUnchangedSeesOnlyItsOwnTuples(t *testing.T) {
	w := newWorld(t)
	since := w.touch("doc:a#viewer@user:kept", "doc:a#viewer@user:changed", "doc:a#viewer@user:deleted")
	w.touch("doc:a#viewer@user:changed[near]", "doc:a#viewer@user:created", "doc:a#viewer@user:brief")
	if _, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, "doc:a#viewer@user:deleted", "doc:a#viewer@user:brief")}); err != nil {
		t.Fatal(err)
	}
	for user, holds := range map[string]bool{"kept": true, "unknown": true, "changed": false, "deleted": false, "created": false, "brief": false} {
		_, err := w.open().Write(t.Context(), ann, WriteRequest{
			Updates: updates(t, Touch, "doc:a#viewer@user:"+user), Preconditions: []Precondition{{Kind: UpdatesUnchanged, Since: since}},
		})
		if (err == nil) != holds || (err != nil && reasonOf(t, err) != "PRECONDITION_FAILED") {
			t.Errorf("%s: %v", user, err)
		}
	}
}

func TestWrite_AFullTenantAcceptsRevocations(t *testing.T) {
	w := newWorld(t)
	var grants []string
	for i := range 2000 {
		grants = append(grants, fmt.Sprintf("doc:a#viewer@user:%d", i))
	}
	w.touch(grants...)
	w.setQuota(DefaultTenant, 64<<10)
	for _, tt := range []struct {
		tuples []string
		fits   bool
	}{
		{[]string{"doc:a#viewer@user:new"}, false},
		{[]string{"doc:a#viewer@user:new[near]"}, false},
		{[]string{"doc:a#banned@user:1", "doc:a#viewer@user:new"}, false},
		{[]string{"doc:a#banned@user:1"}, true},
		{[]string{"doc:a#viewer@user:2[expiration:2100-01-01T00:00:00Z]"}, true},
		{[]string{"doc:a#viewer@user:2[expiration:2101-01-01T00:00:00Z]"}, false},
	} {
		_, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, tt.tuples...)})
		if (err == nil) != tt.fits || (err != nil && reasonOf(t, err) != "TENANT_QUOTA_EXCEEDED") {
			t.Errorf("%v: %v", tt.tuples, err)
		}
	}
}

func TestDeleteMatching_DeletesGrantsBeforeBans(t *testing.T) {
	w := newWorld(t)
	deleteAtOnce(t, 1)
	w.touch("doc:a#banned@user:eve", "doc:a#viewer@user:eve")
	r := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc"}}
	if err := w.open().DeleteMatching(t.Context(), ann, r, nil); reasonOf(t, err) != "FILTER_TOO_BROAD" {
		t.Fatal(err)
	}
	r.AllowBroadFilter = true
	err := w.open().DeleteMatching(t.Context(), ann, r, func(d Deletion) error {
		if got := w.decide(newCheckRequest("doc:a", "view", "user:eve")); got != "denied" || d.Unsafe != nil {
			t.Errorf("after %+v, the banned user is %s", d, got)
		}
		return nil
	})
	if err != nil || len(w.all()) != 0 {
		t.Errorf("%v; left: %v", err, w.all())
	}
}

func TestDeleteMatching_WarnsBeforeItsFirstWrite(t *testing.T) {
	w := newWorld(t)
	deleteAtOnce(t, 1)
	w.schema("definition user {}\ndefinition doc { relation in: user; relation all: doc; permission view = all.all(in) }")
	w.touch("doc:a#all@doc:b", "doc:a#all@doc:c")
	var first *Deletion
	err := w.open().DeleteMatching(t.Context(), ann, DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "a"}}, func(d Deletion) error {
		if first == nil {
			first = &d
		}
		return nil
	})
	if err != nil || first.Deleted != 0 || !cmp.Equal(first.Unsafe, []string{"doc#all"}) {
		t.Errorf("%+v, %v", first, err)
	}
}

// A rejected batch must stop the batches after it, because they may grant access that the rejected batch was
// meant to restrict.
func TestImport_WithoutAnIDStopsAtARejectedBatch(t *testing.T) {
	w := newWorldOf(t, cluster.Config{Store: store.Options{MaxVersions: 64}})
	run, err := w.Import(t.Context(), ann, w.name, ImportRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var bans []tuple.Tuple
	for i := range 100 {
		bans = append(bans, updates(t, Touch, fmt.Sprintf("doc:a#banned@user:%d", i))[0].Tuple)
	}
	for i, batch := range [][]tuple.Tuple{bans, {updates(t, Touch, "doc:a#viewer@user:1")[0].Tuple}} {
		if err := run.Add(t.Context(), uint64(i+1), batch); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := run.Next(t.Context()); reasonOf(t, err) != "CAPACITY_EXCEEDED" {
		t.Fatal(err)
	}
	// The command of Abandon is applied after the second batch.
	run.Abandon(t.Context())
	v, _ := w.open().latestView()
	for key := range v.Records(importKey) {
		t.Errorf("record %s is left", key)
	}
	if left := w.all(); len(left) > 0 {
		t.Errorf("stored: %v", left)
	}
}
