package oracle_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// page is a part of a list.
type page struct {
	ids     []string
	results []oracletest.Result
	// last selects the results after this page.
	last listPart
	more bool
}

// page returns the first n results of a part.
func (l lister) page(t testing.TB, g *graph.Graph, v store.View, part listPart, n int) page {
	t.Helper()
	p := page{last: part}
	err := l(g, v, part, func(r graph.Listed) bool {
		p.more = len(p.ids) == n
		if p.more {
			return false
		}
		p.ids, p.results = append(p.ids, r.ID), append(p.results, listedResult(r))
		p.last.skip, p.last.choices = r.Position, r.Choices
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// equivalentViews returns three ways to read the same revision: from the original store, from a store that
// has advanced its horizon and reclaimed memory, and from a store restored from a snapshot.
func (w *world) equivalentViews(rev uint64) []func() (*graph.Graph, store.View) {
	other := store.New(store.Options{})
	var file bytes.Buffer
	if _, err := w.Store.Capture().WriteTo(&file); err != nil {
		w.T.Fatal(err)
	}
	if err := other.Restore(&file); err != nil {
		w.T.Fatal(err)
	}
	restored, err := w.Graph.Recompile(other.Symbols())
	if err != nil {
		w.T.Fatal(err)
	}
	before := oracletest.ViewOf(w.T, w.Store, rev)
	w.Tuples[uint64(len(w.Entries)+1)] = w.Tuples[uint64(len(w.Entries))]
	w.Apply(store.Command{Kind: store.KindHorizon, Horizon: rev, Time: random.Begin})
	return []func() (*graph.Graph, store.View){
		func() (*graph.Graph, store.View) { return w.Graph, before },
		func() (*graph.Graph, store.View) { return w.Graph, oracletest.ViewOf(w.T, w.Store, rev) },
		func() (*graph.Graph, store.View) { return restored, oracletest.ViewOf(w.T, other, rev) },
	}
}

func TestOracle_PagesOfAListMakeTheList(t *testing.T) {
	paged, moved := 0, 0
	oracletest.ForEachSeed(t, 150, func(seed uint64) {
		var w *world
		if seed%2 == 0 {
			w = newWorldOf(t, seed, parse(t, wildcards(rand.New(rand.NewPCG(seed, 1)))))
		} else {
			w = newWorld(t, seed, random.Everything)
		}
		for range 8 {
			w.Write(50 + w.Rand.IntN(100))
		}
		rev := uint64(len(w.Entries) - w.Rand.IntN(2))
		views := w.equivalentViews(rev)
		_, was := views[0]()
		if _, is := views[1](); is.Generation() != was.Generation() {
			moved++
		}
		for range 20 {
			q := random.Query(w.Rand, w.Schema)
			d := pick(w.Rand, w.Schema.Definitions)
			if len(d.Relations) == 0 {
				continue
			}
			q.Object, q.Permission = pick(w.Rand, random.Objects(d.Name)), pick(w.Rand, d.Relations).Name
			if w.Rand.IntN(2) == 0 {
				paged += w.comparePages(views, objectsOf(q))
			} else {
				q.Subjects = []tuple.Subject{w.kind()}
				paged += w.comparePages(views, subjectsOf(q))
			}
		}
	})
	if paged < oracletest.MinCases(500) || moved < oracletest.MinCases(25) {
		t.Errorf("got %d lists in pages and %d collected stores, want at least %d and %d", paged, moved, oracletest.MinCases(500), oracletest.MinCases(25))
	}
}

// comparePages compares a list with its pages, each read from a different store, and
// with the part that has a prefix. It returns 1 if there were several pages.
func (w *world) comparePages(views []func() (*graph.Graph, store.View), l lister) int {
	g, v := views[0]()
	whole := l.page(w.T, g, v, listPart{}, 1<<20)
	// Another store may choose other operands, which would change the order.
	got := page{last: listPart{choices: whole.last.choices}}
	pages := 0
	for more := true; more; pages++ {
		g, v := pick(w.Rand, views)()
		p := l.page(w.T, g, v, got.last, 1+w.Rand.IntN(3))
		got.ids, got.results, got.last, more = append(got.ids, p.ids...), append(got.results, p.results...), p.last, p.more
	}
	prefix := pick(w.Rand, []string{"a", "b", "[", "*", "no", "b:1"})
	var part page
	for i, id := range whole.ids {
		if strings.HasPrefix(id, prefix) || id == tuple.Wildcard {
			part.ids, part.results = append(part.ids, id), append(part.results, whole.results[i])
		}
	}
	g, v = pick(w.Rand, views)()
	filtered := l.page(w.T, g, v, listPart{prefix: prefix, choices: whole.last.choices}, 1<<20)
	for what, pair := range map[string][2]page{"pages": {whole, got}, "prefix " + prefix: {part, filtered}} {
		for i := range pair {
			for j := range pair[i].results {
				pair[i].results[j].Err = "" // several errors are possible and the order may differ
			}
		}
		if diff := cmp.Diff(pair[0].ids, pair[1].ids); diff != "" {
			w.T.Fatalf("seed %d: %s (-want +got):\n%s", w.Seed, what, diff)
		}
		if diff := cmp.Diff(pair[0].results, pair[1].results); diff != "" {
			w.T.Fatalf("seed %d: %s (-want +got):\n%s", w.Seed, what, diff)
		}
	}
	return min(1, pages-1)
}

// TestOracle_ListsWithinLimits: with lower limits, each result is the same or an
// error, and everything that Check allows is listed.
func TestOracle_ListsWithinLimits(t *testing.T) {
	failed, slack := 0, 0
	oracletest.ForEachSeed(t, 400, func(seed uint64) {
		kinds := random.Everything
		kinds.Dense = seed%2 == 0
		w := newWorld(t, seed, kinds)
		w.Graph.SetSearchMode(graph.SearchAlways) // so that repeated queries have equal costs
		rev := w.Write(20 + w.Rand.IntN(40))
		v := oracletest.ViewOf(t, w.Store, rev)

		for range 20 {
			q := random.Query(w.Rand, w.Schema)
			d := pick(w.Rand, w.Schema.Definitions)
			if len(d.Relations) == 0 {
				continue
			}

			q.Object, q.Permission = pick(w.Rand, random.Objects(d.Name)), pick(w.Rand, d.Relations).Name
			isObjects := w.Rand.IntN(2) == 0
			list := objectsOf
			if !isObjects {
				list, q.Subjects = subjectsOf, []tuple.Subject{w.kind()}
			}

			free, _ := list(q).all(w.Graph, v)
			q.Limits.Depth = 1 + w.Rand.IntN(3)
			bounded, err := list(q).all(w.Graph, v)
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}

			c := testCase{w.Schema, w.Tuples[rev], q}
			for _, o := range c.names(map[bool]string{true: q.Object.Type, false: q.Subjects[0].Type}[isObjects]) {
				one := q
				if isObjects {
					one.Object = o
				} else {
					one.Subjects = []tuple.Subject{{Type: o.Type, ID: o.ID, Relation: q.Subjects[0].Relation}}
				}

				want := oracletest.NewResult(w.Graph.Check(context.Background(), v, &one))
				all, part := orWildcard(free, o.ID), orWildcard(bounded, o.ID)
				switch {
				case part.Value == oracle.Failed && all.Value != oracle.Failed:
					failed++
				case part.Value != all.Value:
					t.Fatalf("seed %d: %s: got %v within %+v, want %v\n%s", seed, o, part, q.Limits, all, c.scenario("?"))
				}
				if want.Value != part.Value && !(want.Value == oracle.Failed && part.Value == oracle.Denied) {
					slack++
				}
			}
		}
	})

	t.Logf("%d failed, %d differ from Check", failed, slack)
	maxSlack := failed / 20
	if first, _ := harness.Simulation(t); first != 1 {
		maxSlack = failed / 5 // the share is about 3%, but it varies widely with the seeds
	}
	if failed < oracletest.MinCases(100) || slack > maxSlack {
		t.Errorf("got %d failures of which %d differ from Check, want at least %d of which at most %d differ", failed, slack, oracletest.MinCases(100), maxSlack)
	}
}

// orWildcard returns the result for an ID, or the result for "*" if the ID is not listed.
func orWildcard(list map[string]oracletest.Result, id string) oracletest.Result {
	if a, ok := list[id]; ok {
		return a
	}
	return list[tuple.Wildcard]
}

// TestOracle_ListReadsLimitIsAnError: with any limit on reads, a list is either
// complete or a correct prefix followed by an error.
func TestOracle_ListReadsLimitIsAnError(t *testing.T) {
	failed := 0
	oracletest.ForEachSeed(t, 200, func(seed uint64) {
		w := newWorld(t, seed, random.Everything)
		rev := w.Write(20 + w.Rand.IntN(40))
		v := oracletest.ViewOf(t, w.Store, rev)
		for _, d := range w.Schema.Definitions {
			for _, rel := range d.Relations {
				q := random.Query(w.Rand, w.Schema)
				q.Object, q.Permission = pick(w.Rand, random.Objects(d.Name)), rel.Name
				list := objectsOf
				if w.Rand.IntN(2) == 0 {
					list, q.Subjects = subjectsOf, []tuple.Subject{w.kind()}
				}
				free, err := list(q).all(w.Graph, v)
				if err != nil {
					t.Fatal(err)
				}
				q.Limits.List = 1 + w.Rand.IntN(20)
				part, err := list(q).all(w.Graph, v)
				var limit *graph.LimitError
				switch {
				case errors.As(err, &limit):
					failed++
				case err != nil:
					t.Fatal(err)
				case len(part) != len(free):
					t.Fatalf("seed %d: got %d results without an error, want %d", seed, len(part), len(free))
				}
				for id, a := range part {
					if free[id].Value != a.Value {
						t.Fatalf("seed %d: %s: got %v within the limit, want %v", seed, id, a, free[id])
					}
				}
			}
		}
	})
	if failed < oracletest.MinCases(100) {
		t.Errorf("got %d lists that met the limit, want at least %d", failed, oracletest.MinCases(100))
	}
}
