package oracle_test

import (
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// countResult is a result of a list without its ID.
type countResult struct {
	Value    oracle.Value
	Missing  []string
	Position uint64
}

// results returns up to limit results of a part of a list.
func (l lister) results(t testing.TB, g *graph.Graph, v store.View, part listPart, limit int) (all []countResult) {
	t.Helper()
	if err := l(g, v, part, func(r graph.Listed) bool {
		if part.noIDs && r.ID != "" {
			t.Errorf("got the ID %q in a count, want none", r.ID)
		}
		all = append(all, countResult{listedResult(r).Value, r.Missing, r.Position})
		return len(all) < limit
	}); err != nil {
		t.Fatal(err)
	}
	return all
}

// TestOracle_CountsAgreeWithLists: counting any part of a list gives the same
// results as listing it.
func TestOracle_CountsAgreeWithLists(t *testing.T) {
	var counted [oracle.Allowed + 1]int
	oracletest.ForEachSeed(t, 100, func(seed uint64) {
		var w *world
		if seed%2 == 0 {
			w = newWorldOf(t, seed, parse(t, wildcards(rand.New(rand.NewPCG(seed, 1)))))
		} else {
			w = newWorld(t, seed, random.Everything)
		}
		w.Write(80 + w.Rand.IntN(300))
		if seed%2 == 0 {
			w.writeWildcards()
		}
		v := oracletest.ViewOf(t, w.Store, uint64(len(w.Entries)))
		for range 80 {
			q := random.Query(w.Rand, w.Schema)
			d := pick(w.Rand, w.Schema.Definitions)
			if len(d.Relations) == 0 {
				continue
			}
			q.Object, q.Permission = pick(w.Rand, random.Objects(d.Name)), pick(w.Rand, d.Relations).Name
			list := objectsOf(q)
			if w.Rand.IntN(2) == 0 {
				q.Subjects = []tuple.Subject{w.kind()}
				list = subjectsOf(q)
			}
			part := listPart{prefix: pick(w.Rand, []string{"", "", "", "a", "b"}), skip: uint64(max(0, w.Rand.IntN(8)-5))}
			limit := pick(w.Rand, []int{2, 1 << 20, 1 << 20, 1 << 20})
			want := list.results(t, w.Graph, v, part, limit)
			part.noIDs = true
			if diff := cmp.Diff(want, list.results(t, w.Graph, v, part, limit)); diff != "" {
				t.Fatalf("seed %d, %+v, part %+v (-want from the list +got from the count):\n%s", seed, q, part, diff)
			}
			for _, r := range want {
				counted[r.Value]++
			}
		}
	})
	t.Logf("denied, conditional, error, allowed: %v", counted)
	for _, n := range counted {
		if n < oracletest.MinCases(5) {
			t.Errorf("got %d cases of one kind, want at least %d", n, oracletest.MinCases(5))
		}
	}
}
