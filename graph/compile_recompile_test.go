package graph

import (
	"testing"

	"github.com/pemba-authz/pemba/store"
)

func TestRecompile_EvaluatesWithTheSymbolsOfAnotherStore(t *testing.T) {
	const schema = `
		caveat open(yes bool) { yes }
		definition user {}
		definition doc {
			relation viewer: user | user with open
			relation banned: user
			permission view = viewer - banned
		}`
	intern := func(y *store.Symbols, names ...string) {
		for _, name := range names {
			y.Intern(name)
		}
	}

	tests := []struct {
		name       string
		prepare    func(y *store.Symbols)
		wantShared bool
	}{
		{"same numbers", func(*store.Symbols) {}, true},
		{"other numbers of types", func(y *store.Symbols) { intern(y, "doc", "user") }, false},
		{"other number of a caveat", func(y *store.Symbols) { intern(y, "user", "doc", "open") }, false},
		{"other numbers of shapes", func(y *store.Symbols) { y.InternShape(store.Shape{Type: store.SymWildcard}) }, false},
	}

	original := newWorld(t, schema, "").graph
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			w := newWorld(t, "", "")
			test.prepare(w.store.Symbols())
			g, err := original.Recompile(w.store.Symbols())
			if err != nil {
				t.Fatal(err)
			}

			if shared := &g.rewrites[0] == &original.rewrites[0]; shared != test.wantShared {
				t.Errorf("the graphs share their memory: got %v, want %v", shared, test.wantShared)
			}
			if g.ID() == original.ID() {
				t.Errorf("both graphs have the ID %d, want different IDs", g.ID())
			}

			w.graph = g
			w.write(`
				doc:a#viewer@user:ann
				doc:a#viewer@user:bob
				doc:a#banned@user:bob
				doc:a#viewer@user:cat[open]`)
			w.expect(`
				doc:a#view@user:ann = allowed
				doc:a#view@user:bob = denied
				doc:a#view@user:cat = conditional yes
				doc:a#view@user:dan = denied`)
		})
	}
}
