package graph

import (
	"fmt"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/tuple"
)

// A name that has been given a local ID keeps it, even if a write stores the name while the query is
// being resolved.
func TestResolve_ANameHasOneID(t *testing.T) {
	w := newWorld(t, basic, "doc:a#viewer@user:bob")
	sym := w.graph.types[w.graph.typeIndex["doc"]].sym
	name, v := tuple.Object{Type: "doc", ID: "new"}, w.view()
	var r Resolved
	first := r.idOf(v, sym, name)
	w.write("doc:new#viewer@user:bob")
	if !isLocal(first) || r.idOf(v, sym, name) != first {
		t.Error("a name has two IDs, want one")
	}
	if other := new(Resolved); isLocal(other.idOf(v, sym, name)) {
		t.Error("what is stored is local")
	}
}

// TestResolve_WithAConcurrentWriter checks an object that a contextual tuple bans, while a writer stores the
// object's name for the first time.
func TestResolve_WithAConcurrentWriter(t *testing.T) {
	w := newWorld(t, basic, "doc:a#viewer@user:bob")
	ann := tuple.Subject{Type: "user", ID: "ann"}
	for i := range 300 {
		o := tuple.Object{Type: "doc", ID: fmt.Sprint("n", i)}
		q := &Query{Object: o, Permission: "see", Subjects: []tuple.Subject{ann}, Now: noon}
		q.Contextual = append(q.Contextual, tuple.Tuple{Object: o, Relation: "viewer", Subject: ann})
		for j := range 90 {
			q.Contextual = append(q.Contextual, tuple.Tuple{Object: tuple.Object{Type: "doc", ID: fmt.Sprint("x", j)}, Relation: "viewer", Subject: ann})
		}
		q.Contextual = append(q.Contextual, tuple.Tuple{Object: o, Relation: "banned", Subject: ann})
		var all sync.WaitGroup
		all.Go(func() { w.write("doc:" + o.ID + "#approved@user:zoe") })
		for range 4 {
			if a, err := w.runQuery(q); err != nil || a.Decision != Denied {
				t.Errorf("%s: got %v, %v, want denied", o, a.Decision, err)
			}
		}
		all.Wait()
	}
}
