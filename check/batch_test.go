package check

import (
	"context"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// newShelves returns a world in which the checks of pages share the expensive subcheck shelf#export.
func newShelves(t *testing.T, o Options) *world {
	w := newWorld(t, o)
	w.graph = w.compile(`
use expiration
caveat over(age int) { age > 18 }
caveat early(hour int) { hour < 12 }
caveat positive(x double) { 1.0 / x > 0.0 }
definition user {}
definition book {
	relation reader: user | user with expiration | user with over | user with positive
	relation sequel: book
	permission read = reader + sequel->read
}
definition shelf {
	relation book: book
	permission export = book.all(reader)
	permission browse = book.all(read)
}
definition page {
	relation shelf: shelf
	relation banned: user | user with early
	relation adult: user with over
	permission view = shelf->export - banned
	permission buy = adult & shelf->export
}`)
	return w
}

// many writes each of the formats with the numbers from 0 to n-1.
func (w *world) many(n int, formats ...string) {
	var texts []string
	for i := range n {
		for _, format := range formats {
			texts = append(texts, fmt.Sprintf(format, i))
		}
	}
	for part := range slices.Chunk(texts, 1000) {
		w.change(store.OpTouch, part...)
	}
}

func (w *world) check(q *graph.Query) graph.Result {
	w.t.Helper()
	a, err := w.checker.Check(context.Background(), w.graph, w.view(0), q)
	if err != nil {
		w.t.Fatal(err)
	}
	w.checker.Wait()
	return a
}

func (w *world) batch(g *graph.Graph, v store.View, qs ...graph.Query) []BatchItemResult {
	b := w.checker.OpenBatch(context.Background(), g, v)
	defer b.Close()
	out := make([]BatchItemResult, len(qs))
	b.Check(qs, out)
	return out
}

// page returns a check for ann on page i.
func (w *world) page(i int, permission string, context map[string]any) *graph.Query {
	q := w.query(fmt.Sprintf("page:p%d#%s@user:ann", i, permission))
	q.Context = context
	return q
}

func TestSubcheck_IsSharedBetweenObjects(t *testing.T) {
	w := newShelves(t, Options{})
	w.many(200, "shelf:a#book@book:b%d", "book:b%d#reader@user:ann[over]", "page:p%d#shelf@shelf:a")
	w.change(store.OpTouch, "book:b0#reader@user:ann[expiration:2030-01-01T13:00:00Z]")
	// The age alternates. The hour never repeats, but the subcheck cannot reach its caveat.
	for i := range 20 {
		w.change(store.OpTouch, fmt.Sprintf("book:b%d#reader@user:bob", i))
		a := w.check(w.page(i, "view", map[string]any{"age": float64(20 + i%2), "hour": float64(i)}))
		if a.Decision != graph.Allowed || a.Until != noon+int64(time.Hour) || (i >= 5 && a.Reads > 10) {
			t.Errorf("page %d: got %+v, want allowed for an hour, and from page 5 on with at most 10 reads", i, a)
		}
	}
	wantDecision := func(context map[string]any, want graph.Decision) {
		t.Helper()
		if got := w.check(w.page(20, "view", context)).Decision; got != want {
			t.Errorf("context %v: got %s, want %s", context, got, want)
		}
	}
	wantDecision(map[string]any{"age": 10.0}, graph.Denied)
	wantDecision(map[string]any{"x": 20.0}, graph.Conditional)
	w.change(store.OpDelete, "book:b7#reader@user:ann")
	wantDecision(map[string]any{"age": 20.0}, graph.Denied)
}

// The walk evaluates the caveat for "adult", and only reuses its result in the subcheck.
func TestSubcheck_DependsOnMemoizedCaveats(t *testing.T) {
	w := newShelves(t, Options{Eager: true})
	w.many(3, "shelf:a#book@book:b%d", "book:b%d#reader@user:ann[over]", "page:p%d#shelf@shelf:a", "page:p%d#adult@user:ann[over]")
	w.check(w.query("page:p0#view@user:bob"))
	for i := range 3 {
		w.check(w.page(i, "buy", map[string]any{"age": 20.0}))
	}
	w.expect(w.page(0, "view", map[string]any{"age": 20.0}), 0, graph.Allowed, true)
	w.expect(w.page(0, "view", map[string]any{"age": 10.0}), 0, graph.Denied, false)
}

func TestBatch_SharesItsWalk(t *testing.T) {
	w := newShelves(t, Options{MaxCost: -1})
	w.many(200, "shelf:a#book@book:b%d", "book:b%d#reader@user:ann[positive]", "page:p%d#shelf@shelf:a")
	var qs []graph.Query
	for i := range 100 {
		qs = append(qs, *w.page(i, "view", map[string]any{"x": 0.0, "unused": []any{map[string]any{"a": nil}}}))
	}
	qs[99].Context["x"] = math.Copysign(0, -1)
	results := w.batch(w.graph, w.view(0), qs...)
	for i, got := range results[:99] {
		if got.Result.Decision != graph.Allowed || (i > 0 && got.Result.Reads > 10) {
			t.Errorf("page %d: got %+v, want allowed with at most 10 reads", i, got)
		}
	}
	if got := results[99]; got.Err != nil || got.Result.Decision != graph.Denied {
		t.Errorf("another context: got %+v, want denied", got)
	}
}

// withContextual returns checks that share the given contextual tuples.
func (w *world) withContextual(tuples []string, checks ...string) []graph.Query {
	var contextual []tuple.Tuple
	for _, text := range tuples {
		contextual = append(contextual, harness.Must(tuple.ParseTuple(text)))
	}
	shared := w.graph.ShareContextual(context.Background(), w.view(0), &graph.Query{Contextual: contextual})

	var qs []graph.Query
	for _, text := range checks {
		q := w.query(text)
		q.Contextual = contextual
		q.Shared = shared
		qs = append(qs, *q)
	}
	return qs
}

func TestBatch_SharesItsWalkOnlyForTheSameContextualTuples(t *testing.T) {
	w := newShelves(t, Options{Eager: true})
	w.many(200, "shelf:a#book@book:b%d", "book:b%d#reader@user:ann", "page:p%d#shelf@shelf:a")
	w.change(store.OpDelete, "book:b7#reader@user:ann")
	var checks []string
	for i := range 40 {
		checks = append(checks, fmt.Sprintf("page:p%d#view@user:ann", i))
	}
	granted := w.withContextual([]string{"book:b7#reader@user:ann"}, checks...)

	for i, got := range w.batch(w.graph, w.view(0), granted...) {
		if got.Result.Decision != graph.Allowed || (i > 0 && got.Result.Reads > 10) {
			t.Errorf("page %d: got %+v, want allowed with at most 10 reads", i, got)
		}
	}
	w.checker.Wait()

	// Neither the walk nor the cache may carry a result between these checks.
	stored := *w.query(checks[0])
	other := w.withContextual([]string{"book:b8#reader@user:ann"}, checks[0])[0]
	unshared := other
	unshared.Shared = nil
	for i, got := range w.batch(w.graph, w.view(0), granted[0], stored, granted[0], other, granted[0], unshared, granted[0]) {
		want := []graph.Decision{graph.Allowed, graph.Denied}[i%2]
		if got.Err != nil || got.Result.Decision != want {
			t.Errorf("check %d: got %+v, want %s", i, got, want)
		}
	}
}

// The two unknown users get the same local ID. Many contextual tuples make the query index its local objects.
func TestBatch_DoesNotShareItsWalkBetweenUnknownNames(t *testing.T) {
	w := newShelves(t, Options{})
	w.change(store.OpTouch, "book:a#sequel@book:b")
	var tuples []string
	for i := range 20 {
		tuples = append(tuples, fmt.Sprintf("book:b#sequel@book:new%d", i))
		qs := w.withContextual(tuples, "book:a#read@user:una", "book:a#read@user:una", "book:a#read@user:uwe")

		got := w.batch(w.graph, w.view(0), qs...)
		if got[1].Result.Steps != 0 || got[2].Result.Steps == 0 {
			t.Errorf("%d tuples: got %+v, want only the second check to reuse a result", len(tuples), got)
		}
	}
}

// Both ends of the check are large, so the root search decides it, and leaves the walk's memo unfinished.
func TestBatch_ContinuesAfterTheRootSearch(t *testing.T) {
	w := newWorld(t, Options{MaxCost: -1})
	w.many(5000, "group:h%d#member@user:ann")
	w.change(store.OpTouch, "doc:b#viewer@group:h4999#member")
	w.many(10_000, "doc:b#viewer@group:g%d#member")
	q := w.query("doc:b#see@user:ann")
	for i, got := range w.batch(w.graph, w.view(0), *q, *q) {
		if got.Result.Decision != graph.Allowed {
			t.Errorf("check %d: got %+v, want allowed", i, got)
		}
	}
}

// While the walk evaluates group a, group b seems to be denied, because it depends on a.
func TestSubcheck_InACycleIsNotCached(t *testing.T) {
	w := newWorld(t, Options{Eager: true})
	w.graph.SetSearchMode(graph.SearchNever)
	w.change(store.OpTouch, "group:c#member@user:ann", "group:a#member@group:c#member", "group:a#member@group:b#member",
		"group:b#member@group:a#member", "group:d#member@group:b#member")
	for _, text := range []string{"group:c#member@user:ann", "group:a#member@user:ann", "group:d#member@user:ann"} {
		w.expect(w.query(text), 0, graph.Allowed, false)
	}
}

// Each check fits into the memory that needs no lease, but two together do not.
func TestBatch_RepeatsACheckThatLacksMemory(t *testing.T) {
	w := newShelves(t, Options{MaxCost: -1})
	var qs []graph.Query
	for i := range 4 {
		w.many(450, fmt.Sprintf("shelf:s%d#book@book:b%[1]d-%%d", i), fmt.Sprintf("book:b%d-%%d#reader@user:ann", i))
		qs = append(qs, *w.query(fmt.Sprintf("shelf:s%d#browse@user:ann", i)))
		qs[i].Scheduler = &scheduler{maxBytes: 1}
	}
	for i, got := range w.batch(w.graph, w.view(0), qs...) {
		if got.Result.Decision != graph.Allowed {
			t.Errorf("shelf %d: got %+v, want allowed", i, got)
		}
	}
}
