package oracle

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/testing/random"
	"github.com/pemba-authz/pemba/store"
)

// TestOracle_AnswersNeedOnlyTheirTypes: a copy with the types of DependsOnTypes gives the same
// answers, even if all other types have other tuples. So it reads nothing else.
func TestOracle_AnswersNeedOnlyTheirTypes(t *testing.T) {
	partial := 0
	worlds(t, 30, func(seed uint64) {
		w := newWorld(t, seed, random.Everything)
		as := w.history(3)
		rev := uint64(len(w.entries))
		copies := map[string]*store.Store{}
		for _, a := range as {
			types, err := w.graph.DependsOnTypes(a.question.Object.Type, a.question.Permission)
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			name := a.question.Object.Type + "#" + a.question.Permission
			if copies[name] == nil {
				copies[name] = w.copyOf(types)
			}
			if len(types) < len(w.schema.Definitions)-1 { // users have no tuples
				partial++
			}
			w.compareCopy(copies[name], rev, a.question)
		}
	})
	if partial < minCases(100) {
		t.Errorf("only %d copies were partial", partial)
	}
}

// copyOf returns a store with the tuples of these types, and random ones of all others.
func (w *world) copyOf(types []string) *store.Store {
	c, err := w.store.CaptureReplica(tenant, 0, types)
	if err != nil {
		w.t.Fatal(err)
	}
	var snapshot bytes.Buffer
	if _, err := c.WriteTo(&snapshot); err != nil {
		w.t.Fatal(err)
	}
	s := store.New(store.Options{})
	if err := s.Restore(&snapshot); err != nil {
		w.t.Fatalf("seed %d: %v", w.seed, err)
	}
	n, rev, err := s.CountTuples(tenant, 0, nil)
	if want, _, _ := w.store.CountTuples(tenant, 0, types); err != nil || n != want || rev != uint64(len(w.entries)) {
		w.t.Fatalf("seed %d: %d tuples at revision %d, %v, want %d", w.seed, n, rev, err, want)
	}
	other := store.Command{Kind: store.KindWrite, Tenant: tenant}
	for _, t := range random.Tuples(w.rand, w.schema, 40, false) {
		if !slices.Contains(types, t.Object.Type) {
			other.Updates = append(other.Updates, store.Update{Op: store.OpTouch, Tuple: t})
		}
	}
	for _, o := range s.Apply(rev+1, (&store.Entry{Commands: []store.Command{other}}).Append(nil)) {
		if err := o.Err(); err != nil {
			w.t.Fatalf("seed %d: %v", w.seed, err)
		}
	}
	return s
}

// compareCopy asks a question, and for the lists that contain its answer, in the whole store
// and in the copy.
func (w *world) compareCopy(s *store.Store, rev uint64, q graph.Question) {
	g, err := graph.Compile(w.schema, s.Symbols())
	if err != nil {
		w.t.Fatal(err)
	}
	g.SetSearchMode(w.searchMode())
	want, got := ask(w.t, w.graph, w.store, rev, q), ask(w.t, g, s, rev+1, q)
	want.Err, got.Err = "", "" // several errors are possible
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Fatalf("seed %d (-whole +copy): %s\n%s", w.seed, diff, testCase{w.schema, w.tuples[rev], q}.scenario("?"))
	}
	for name, l := range map[string]lister{"objects": objectsOf(q), "subjects": subjectsOf(q)} {
		want, wantErr := l.all(w.graph, viewOf(w.t, w.store, rev))
		got, gotErr := l.all(g, viewOf(w.t, s, rev+1))
		diff := ""
		if wantErr == nil {
			diff = cmp.Diff(slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got)))
		}
		if diff != "" || (wantErr == nil) != (gotErr == nil) {
			w.t.Fatalf("seed %d: %s of %v (-whole +copy): %s%v, in the copy %v", w.seed, name, q, diff, wantErr, gotErr)
		}
	}
}
