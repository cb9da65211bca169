package authz

import (
	"slices"
	"testing"
)

func TestContextualRelations_EveryEntryIsVerified(t *testing.T) {
	const notAllowed = "INVALID_STATE/contextual_relation_not_allowed"
	w := newWorld(t)
	w.schema(`
definition user {}
definition doc {
	relation viewer: user
	relation editor: user
	relation banned: user
	permission view = (viewer + editor) - banned
}`)
	w.touch("doc:a#editor@user:bob")
	both := ContextualRelations{"doc#viewer", "doc#editor"}
	for _, tt := range []struct {
		subject   string
		relations ContextualRelations
		want      string
	}{
		{"user:ann", both, "denied"},
		{"user:bob", both, notAllowed},
		{"user:ann", ContextualRelations{"doc#viewer", "doc#banned"}, notAllowed},
		{"user:ann", slices.Repeat(both[:1], maxContextualRelations), "denied"},
		{"user:ann", slices.Repeat(both[:1], maxContextualRelations+1), "REQUEST_TOO_LARGE/item_count"},
	} {
		r := newCheckRequest("doc:a", "view", tt.subject)
		r.ContextualRelations = tt.relations
		if got := w.decide(r); got != tt.want {
			t.Errorf("%s with %v: got %s, want %s", tt.subject, tt.relations, got, tt.want)
		}
	}
	_, err := w.BatchCheck(t.Context(), w.name, BatchRequest{ContextualRelations: both, Queries: []Query{
		newCheckRequest("doc:a", "view", "user:ann").Query, newCheckRequest("doc:a", "view", "user:bob").Query,
	}})
	if got := reasonOf(t, err); got != notAllowed {
		t.Errorf("a batch whose second subject has a stored tuple: got %s, want %s", got, notAllowed)
	}
}
