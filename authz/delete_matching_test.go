package authz

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// deleteBy runs a deletion, and returns its last progress report and the reason of its error.
func deleteBy(t *testing.T, s *Service, r DeleteMatchingRequest) (last Deletion, reason string) {
	t.Helper()
	r.AllowBroadFilter = true
	if err := defaultTenant(t, s).DeleteMatching(t.Context(), ann, r, func(d Deletion) error { last = d; return nil }); err != nil {
		reason = reasonOf(t, err)
	}
	return last, reason
}

func TestDeleteMatching_WithLimitAndPreconditions(t *testing.T) {
	w := newWorld(t)
	deleteAtOnce(t, 3)
	ban := tuple.Filter{Type: "doc", ID: "b", Relation: "banned"}
	holds, fails := []Precondition{{Kind: TuplesExist, Filter: ban}}, []Precondition{{Kind: TuplesAbsent, Filter: ban}}
	four := tuple.Filter{IDPrefix: "a"}
	deleted := []Precondition{{Kind: TuplesExist, Filter: tuple.Filter{Type: "doc", ID: "a2"}}}
	for i, c := range []struct {
		request  DeleteMatchingRequest
		deleted  int
		complete bool
		reason   string
	}{
		{DeleteMatchingRequest{Filter: four, Limit: 3, Strict: true}, 0, false, "DELETION_TOO_LARGE/matching_tuples"},
		{DeleteMatchingRequest{Filter: four, Limit: 4, Strict: true}, 4, true, ""},
		{DeleteMatchingRequest{Filter: four, Limit: 3, Preconditions: holds}, 3, false, ""},
		{DeleteMatchingRequest{Filter: four, Limit: 3, Preconditions: fails}, 0, false, "PRECONDITION_FAILED"},
		{DeleteMatchingRequest{Filter: four, Preconditions: holds}, 4, true, ""},
		{DeleteMatchingRequest{Filter: four, Preconditions: fails}, 0, false, "PRECONDITION_FAILED"},
		{DeleteMatchingRequest{Filter: four, Preconditions: deleted}, 0, false, "DELETION_TOO_LARGE/atomic_deletion"},
		{DeleteMatchingRequest{Filter: tuple.Filter{ID: "a2"}, Preconditions: deleted}, 1, true, ""},
		{DeleteMatchingRequest{Filter: tuple.Filter{ID: "a1"}, Preconditions: holds}, 3, true, ""},
		{DeleteMatchingRequest{Filter: tuple.Filter{ID: "none"}, Preconditions: fails}, 0, false, "PRECONDITION_FAILED"},
		{DeleteMatchingRequest{Filter: four, Limit: 1, Preconditions: []Precondition{{Kind: TuplesExist, Filter: four}}}, 0, false, "INVALID_FIELD"},
	} {
		w.touch("doc:a1#viewer@user:1", "doc:a1#viewer@user:2", "doc:a1#viewer@user:3", "doc:a2#viewer@user:1", "doc:b#banned@user:1",
			"doc:a1#viewer@user:old[expiration:2001-01-01T00:00:00Z]")
		c.request.CountsUnexpired = true
		got, reason := deleteBy(t, w.Service, c.request)
		if reason != c.reason || int(got.Deleted) != c.deleted || got.Complete != c.complete || len(w.all()) != 5-c.deleted {
			t.Errorf("%d: %+v, %q; left are %v", i, got, reason, w.all())
		}
	}
}

func TestDeleteMatching_StopsWhenItLosesItsLock(t *testing.T) {
	w := newWorld(t)
	deleteAtOnce(t, 3)
	w.touch("doc:a#viewer@user:1", "doc:a#viewer@user:2", "doc:a#viewer@user:3", "doc:a#viewer@user:4")
	unlocked := Precondition{Kind: TuplesAbsent, Filter: tuple.Filter{Type: "doc", ID: "lock"}}
	request := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "a"}, Preconditions: []Precondition{unlocked}}
	err := w.open().DeleteMatching(t.Context(), ann, request, func(Deletion) error {
		w.touch("doc:lock#viewer@user:other")
		return nil
	})
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Reason != "PARTIALLY_DELETED" || e.Metadata["deleted"] != "3" || e.Metadata["cause"] != "PRECONDITION_FAILED" || len(w.all()) != 2 {
		t.Errorf("got %#v with %v left; want PARTIALLY_DELETED after 3 tuples", err, w.all())
	}
}

func TestDeleteMatching_LeavesNoMatchAtItsRevision(t *testing.T) {
	for _, c := range []struct {
		// races is the number of writes that get between the deletion's view and its command.
		races         int
		preconditions []Precondition
		reason        string
		left          int
	}{
		{2, nil, "", 0},
		{100, nil, "", 1},
		{100, []Precondition{{Kind: TuplesAbsent, Filter: tuple.Filter{Type: "group"}}}, "WRITE_CONFLICT", 1 + maxRevalidations},
	} {
		w := newWorld(t)
		w.touch("doc:a#viewer@user:first")
		s := w.hooked(func(attempt int, propose func() (store.Outcome, error)) (store.Outcome, error) {
			if attempt <= c.races {
				w.touch(fmt.Sprintf("doc:a#viewer@user:%d", attempt))
			}
			w.touch(fmt.Sprintf("doc:other#viewer@user:%d", attempt))
			return propose()
		})
		_, reason := deleteBy(t, s, DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", IDPrefix: "a"}, Preconditions: c.preconditions})
		if left := strings.Count(strings.Join(w.all(), " "), "doc:a#"); reason != c.reason || left != c.left {
			t.Errorf("%d races: %q; left are %v", c.races, reason, w.all())
		}
	}
}

func TestWatch_ReturnsMetadata(t *testing.T) {
	w := newWorld(t)
	watch, err := w.Watch(t.Context(), w.name, WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	longest := `{"a":"` + strings.Repeat("x", MaxMetadataBytes-8) + `"}`
	for i, metadata := range []string{longest, longest, ""} {
		request := WriteRequest{Updates: updates(t, Touch, fmt.Sprintf("doc:a#viewer@user:%d", i)), Metadata: metadata}
		if _, err := w.open().Write(t.Context(), ann, request); err != nil {
			t.Fatal(err)
		}
	}
	deleteBy(t, w.Service, DeleteMatchingRequest{Filter: tuple.Filter{Relation: "viewer"}, Metadata: `{"why":"cleanup"}`})
	var got []string
	for range 4 {
		r, err := watch.Next(t.Context(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, r.Metadata)
	}
	if !cmp.Equal(got, []string{longest, longest, "", `{"why":"cleanup"}`}) {
		t.Errorf("%.30q", got)
	}
	for metadata, want := range map[string]string{
		longest + " ": "REQUEST_TOO_LARGE/byte_count", "[]": "INVALID_FIELD", `{"a":1e999}`: "INVALID_FIELD", "{\"a\":\"\xff\"}": "INVALID_FIELD",
	} {
		_, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "doc:a#viewer@user:ann"), Metadata: metadata})
		if err == nil || reasonOf(t, err) != want {
			t.Errorf("%.30q: %v", metadata, err)
		}
	}
}

// A pollCounter is a context that counts the calls of Err. A scan calls Err each time it yields.
type pollCounter struct {
	context.Context
	polls atomic.Int64
}

func (c *pollCounter) Err() error {
	c.polls.Add(1)
	return c.Context.Err()
}

func TestDeleteMatching_ABatchDoesNotReadTheOtherMatches(t *testing.T) {
	const pauses = 12
	w := newWorld(t)
	// Both kinds of scans meet the ban first.
	w.touch("doc:a#banned@user:ann")
	deleteBatches := func() int64 {
		ctx := &pollCounter{Context: t.Context()}
		for _, f := range []tuple.Filter{{Type: "doc"}, {Type: "doc", ID: "a"}} {
			harness.NoError(t, w.open().DeleteMatching(ctx, ann, DeleteMatchingRequest{Filter: f, AllowBroadFilter: true, Limit: 5},
				func(Deletion) error { return nil }))
		}
		return ctx.polls.Load()
	}
	var few int64
	for i := range pauses + 1 {
		var texts []string
		for j := range store.ScanStep {
			texts = append(texts, fmt.Sprintf("doc:a#viewer@user:%d-%d", i, j))
		}
		w.touch(texts...)
		if i == 0 {
			few = deleteBatches()
		}
	}
	if many := deleteBatches(); many >= few+pauses {
		t.Errorf("got %d polls of the context with many matches, want about %d, as with few", many, few)
	}
	if left := w.all(); len(left) != 1+(pauses+1)*store.ScanStep-20 || !slices.Contains(left, "doc:a#banned@user:ann") {
		t.Errorf("got %d tuples left, want 20 viewers deleted and the ban kept", len(left))
	}
}
