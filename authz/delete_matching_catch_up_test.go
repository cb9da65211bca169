package authz

import (
	"errors"
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/tuple"
)

// store.Apply examines only a limited number of recent tuples for a deletion, so the deleter must check the
// rest itself.
func TestDeleteMatching_CatchesUpWithWritesSinceItsView(t *testing.T) {
	w := newWorld(t)
	var deleters []*deleter
	for i := range 16 {
		w.touch(fmt.Sprintf("doc:%d-old#viewer@user:ann", i))
		r := &DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", IDPrefix: fmt.Sprint(i, "-")}}
		reading, err := w.open().Read(t.Context(), ReadRequest{Filter: r.Filter, Consistency: Consistency{Mode: Latest}})
		if err != nil {
			t.Fatal(err)
		}
		deleters = append(deleters, &deleter{
			tenant: w.open(), reading: reading, by: ann, request: r, progress: func(Deletion) error { return nil },
			maxBytes: maxUpdateBytes(nil), requireNoNewMatch: true, remaining: 1_000_000,
		})
	}
	texts := []string{"doc:0-new#viewer@user:ann"}
	for i := range 3000 {
		texts = append(texts, fmt.Sprintf("doc:other%d#viewer@user:ann", i))
	}
	w.touch(texts...)
	if err := deleters[0].run(t.Context()); !errors.Is(err, errNewMatch) {
		t.Errorf("with a new match: got %v, want errNewMatch", err)
	}
	for _, d := range deleters[1:] {
		if err := d.run(t.Context()); err != nil || d.report.Deleted != 1 {
			t.Errorf("%s: got %d deletions and %v, want 1 and no error", d.request.Filter.IDPrefix, d.report.Deleted, err)
		}
	}
}
