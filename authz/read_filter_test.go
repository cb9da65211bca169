package authz

import (
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const filterSchema = `
definition user {}
definition hall { relation enter: user | room#barred }
definition room {
	relation banned: user
	permission barred = banned
	permission enter = nil
}`

// useFilter returns the error of each operation with the filter f. The deletion runs last.
func (w *world) useFilter(f tuple.Filter) map[string]error {
	ctx, errs := w.t.Context(), map[string]error{}
	_, errs["read"] = w.open().Read(ctx, ReadRequest{Filter: f})
	_, errs["export"] = w.open().Export(ctx, ann, ReadRequest{Filter: f})
	_, errs["precondition"] = w.open().Write(ctx, ann,
		WriteRequest{Updates: updates(w.t, Touch, "hall:a#enter@user:bob"), Preconditions: []Precondition{{Kind: TuplesAbsent, Filter: f}}})
	errs["deletion"] = w.open().DeleteMatching(ctx, ann, DeleteMatchingRequest{Filter: f, AllowBroadFilter: true}, func(Deletion) error { return nil })
	return errs
}

func TestFilter_MustNotNameAPermission(t *testing.T) {
	w := newWorld(t)
	token := w.schema(filterSchema)
	for text, isValid := range map[string]bool{
		"room:a#barred": false, "room:a#enter": false, "#barred@user:ann": false,
		"room:a#banned": true, "#enter@user:ann": true, "hall:a#enter@room:a#barred": true,
	} {
		for operation, err := range w.useFilter(harness.Must(tuple.ParseFilter(text))) {
			if (err == nil) != isValid || (err != nil && reasonOf(t, err) != "SCHEMA_VIOLATION") {
				t.Errorf("%s with %s: got %v, want success: %t", operation, text, err, isValid)
			}
		}
	}
	_, err := w.open().Read(t.Context(), ReadRequest{Filter: tuple.Filter{Type: "room"}, Selection: Selection{Relations: []string{"banned", "barred"}}})
	w.wantReason(err, "SCHEMA_VIOLATION")
	for relation, want := range map[string]string{"barred": "SCHEMA_VIOLATION", "baned": "RELATION_NOT_FOUND"} {
		row := Precondition{Kind: RelationUnchanged, Object: tuple.Object{Type: "room", ID: "a"}, Relation: relation, Since: token}
		_, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "hall:a#enter@user:bob"), Preconditions: []Precondition{row}})
		w.wantReason(err, want)
	}
}

func TestFilter_FindsTheOrphansOfAPermission(t *testing.T) {
	s := newOpenFGAWorld(t)
	w := s.in(s.id)
	older := strings.Replace(filterSchema, "permission barred = banned", "relation barred: user", 1)
	harness.Must(s.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("1"), Schema: older}))
	harness.Must(w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "room:a#barred@user:ann")}))
	harness.Must(s.store(t.Context()).WriteModel(t.Context(), ann, Model{Original: []byte("2"), Schema: filterSchema}))
	for _, hasOrphan := range []bool{true, false} {
		for operation, err := range w.useFilter(tuple.Filter{Type: "room", ID: "a", Relation: "barred"}) {
			if want := hasOrphan && operation != "precondition"; (err == nil) != want || (err != nil && reasonOf(t, err) != "SCHEMA_VIOLATION") {
				t.Errorf("%s, with an orphan: %t: got %v, want success: %t", operation, hasOrphan, err, want)
			}
		}
	}
}
