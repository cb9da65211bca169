package graph

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const churnSchema = `
use expiration
definition user {}
definition team { relation lead: user with expiration }
definition group { relation member: user | group#member }
definition doc {
	relation parent: doc
	relation viewer: user | group#member | team#lead
	permission view = viewer + parent->view
}`

// churn writes and deletes tuples repeatedly, which leaves the given number of old versions that new
// views must skip.
func (w *world) churn(versions int, format string) {
	w.t.Helper()
	const batch = 5000
	var tuples []tuple.Tuple
	for i := range batch {
		tuples = append(tuples, parseTuples(w.t, fmt.Sprintf(format, i))...)
	}
	for range versions / batch {
		w.writeTuples(tuples, store.OpTouch)
		w.writeTuples(tuples, store.OpDelete)
	}
}

// Tuple versions that a query skips count toward its read limit, but are not part of its reported cost.
func TestReads_CountSkippedVersions(t *testing.T) {
	harness.SkipUnderRace(t)
	for name, format := range map[string]string{
		"an arrow's row": "doc:a#parent@doc:%d",
		"usersets":       "doc:a#viewer@team:%d#lead",
		"a subject's":    "group:%d#member@user:ann",
	} {
		w := newWorld(t, churnSchema, "doc:b#parent@doc:c\ndoc:a#viewer@team:x#lead\ndoc:a#viewer@group:x#member\ndoc:a#parent@doc:d")
		w.churn(20_000, format)
		q := w.query("doc:a#view@user:ann")
		q.Limits.Reads = 500
		var limit *LimitError
		if _, err := w.graph.Check(t.Context(), w.view(), q); !errors.As(err, &limit) || limit.Limit != "reads" {
			t.Errorf("%s: got %v, want the limit of reads to be exceeded", name, err)
		}
		q.Limits.Reads = 5000
		a, err := w.graph.Check(t.Context(), w.view(), q)
		if err != nil || a.Decision != Denied || a.Reads > 100 {
			t.Errorf("%s: got %+v, %v, want denied in at most 100 reads", name, a, err)
		}
	}
}

// Versions that are newer than the view also count toward the read limit.
func TestReads_CountVersionsLaterThanTheView(t *testing.T) {
	w := newWorld(t, churnSchema, "doc:a#viewer@user:ann")
	old := w.view()
	for range 10_000 {
		w.writeTuples(parseTuples(t, "doc:a#viewer@user:ann"), store.OpDelete)
		w.writeTuples(parseTuples(t, "doc:a#viewer@user:ann"), store.OpTouch)
	}
	q := w.query("doc:a#view@user:ann")
	q.Limits.Reads = 100
	var limit *LimitError
	if _, err := w.graph.Check(t.Context(), old, q); !errors.As(err, &limit) {
		t.Errorf("got %v, want a LimitError", err)
	}
	q.Limits.Reads = 1000
	if a, err := w.graph.Check(t.Context(), old, q); err != nil || a.Decision != Allowed {
		t.Errorf("got %+v, %v, want allowed", a, err)
	}
}

// A query notices that its context has ended even while it skips the old versions in a single tuple set.
func TestContext_EndsAWalkWithinATupleSet(t *testing.T) {
	w := newWorld(t, churnSchema, "doc:a#viewer@user:eve")
	w.churn(50_000, "doc:a#parent@doc:%d")
	q := w.query("doc:a#view@user:ann")
	if _, err := w.graph.Check(harness.EndsAfter(4, context.Canceled), w.view(), q); !errors.Is(err, context.Canceled) {
		t.Errorf("Check: got %v, want context.Canceled", err)
	}
	x := &ExpandQuery{Object: q.Object, Permission: q.Permission, Now: q.Now, Depth: -1}
	if _, _, err := w.graph.Expand(harness.EndsAfter(4, context.Canceled), w.view(), x); !errors.Is(err, context.Canceled) {
		t.Errorf("Expand: got %v, want context.Canceled", err)
	}
	w = newWorld(t, churnSchema, "doc:b#viewer@user:eve")
	w.churn(50_000, "doc:%d#viewer@user:ann")
	l := &ObjectsQuery{Type: "doc", Permission: "view", Subjects: q.Subjects, Now: q.Now}
	_, err := w.graph.ListObjects(harness.EndsAfter(4, context.Canceled), w.view(), l, func(Listed) bool { return true })
	if !errors.Is(err, context.Canceled) {
		t.Errorf("list: got %v, want context.Canceled", err)
	}
}

// The time limit for caveats applies to a list as a whole. It covers the caveats that the list evaluates
// directly, and the caveats in the checks that it runs.
func TestCaveats_TimeOfAWholeListIsBounded(t *testing.T) {
	defer func(d time.Duration) { maxListCaveatTime = d }(maxListCaveatTime)
	maxListCaveatTime = time.Nanosecond
	w := newWorld(t, `
definition user {}
caveat small(n int, most int) { n < most }
definition doc {
	relation viewer: user with small
	relation banned: user with small
	permission view = viewer - banned
}`, `
doc:a#viewer@user:ann[small:{"most":1}]
doc:b#viewer@user:ann[small:{"most":2}]
doc:c#viewer@user:ann[small:{"most":3}]`)
	for _, permission := range []string{"viewer", "view"} {
		q := w.query(`doc:a#view@user:ann {"n": 0}`)
		l := &ObjectsQuery{Type: "doc", Permission: permission, Subjects: q.Subjects, Context: q.Context, Now: q.Now}
		_, err := w.graph.ListObjects(t.Context(), w.view(), l, func(Listed) bool { return true })
		var limit *LimitError
		if !errors.As(err, &limit) || limit.Limit != "time" {
			t.Errorf("%s: %v", permission, err)
		}
		s := &SubjectsQuery{Object: q.Object, Permission: permission, Type: "user", Context: q.Context, Now: q.Now}
		_, err = w.graph.ListSubjects(t.Context(), w.view(), s, func(Listed) bool { return true })
		if permission == "view" && (!errors.As(err, &limit) || limit.Limit != "time") {
			t.Errorf("subjects of %s: got %v, want the time limit to be exceeded", permission, err)
		}
	}
}
