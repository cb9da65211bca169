package authz

import (
	"testing"

	"github.com/pemba-authz/pemba/tuple"
)

func tuplesOf(updates []Update) (tuples []tuple.Tuple) {
	for _, u := range updates {
		tuples = append(tuples, u.Tuple)
	}
	return tuples
}

func TestLoadTenant_WritesOnlyTheFirstSchema(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	if _, err := w.CreateTenant(ctx, ann, "fresh"); err != nil {
		t.Fatal(err)
	}
	one := tuplesOf(updates(t, Touch, "doc:a#viewer@user:ann"))
	for _, c := range []struct {
		schema string
		tuples []tuple.Tuple
		reason string
	}{
		{"definition", one, "INVALID_SCHEMA"},
		{docs, tuplesOf(updates(t, Touch, "doc:a#viewer@user:ann", "doc:a#nothing@user:ann")), "SCHEMA_VIOLATION"},
		{docs, append(one, one...), "DUPLICATE_UPDATE"},
	} {
		if _, err := w.in("fresh").openFor(ctx).Load(ctx, ann, c.schema, Constraints{}, c.tuples); err == nil || reasonOf(t, err) != c.reason {
			t.Errorf("%v, want %s", err, c.reason)
		}
	}
	// The rejected attempts have left nothing behind. The schema and the tuples appear at the same revision.
	if loaded, err := w.in("fresh").openFor(ctx).Load(ctx, ann, docs, Constraints{}, one); !loaded || err != nil {
		t.Fatalf("%v, %v", loaded, err)
	}
	r := newCheckRequest("doc:a", "view", "user:ann")
	if got := w.in("fresh").decide(r); got != "allowed" {
		t.Errorf("ann: %s", got)
	}
	history, err := w.in("fresh").openFor(ctx).Schemas().History(ctx, Consistency{})
	if err != nil || len(history.Versions) != 1 {
		t.Errorf("got the schema history %+v and the error %v, want one version", history, err)
	}
	ben := tuplesOf(updates(t, Touch, "doc:a#viewer@user:ben"))
	if loaded, err := w.in("fresh").openFor(ctx).Load(ctx, ann, docs, Constraints{}, ben); loaded || err != nil {
		t.Errorf("again: %v, %v", loaded, err)
	}
	r.Subject.ID = "ben"
	if got := w.decide(r); got != "denied" {
		t.Errorf("ben: %s", got)
	}
}
