package graph

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// chains is a schema with two kinds of unbounded recursion. One needs a check on every object along the
// way, and the other consists only of unions.
const chains = `
definition user {}
definition group { relation member: user | group#member }
definition folder {
	relation parent: folder
	relation viewer: user | group#member
	relation banned: user
	permission view = viewer + parent->view
	permission see = (viewer + parent->see) - banned
}
definition chain {
	relation parent: folder | chain
	permission view = parent->view
	permission see = parent->see
	permission once = parent->see & parent->view
}`

// Along a long chain, a list reports objects as allowed exactly as far as Check does, and reports the error
// of the depth limit beyond that. Explain agrees with both.
func TestList_DepthAgreesWithCheck(t *testing.T) {
	harness.SkipUnderRace(t)
	depths := []int{DefaultDepth, MaxDepth}
	if testing.Short() {
		depths = depths[:1]
	}
	for _, depth := range depths {
		t.Run(fmt.Sprint(depth), func(t *testing.T) { testDepth(t, depth) })
	}
}

func testDepth(t *testing.T, depth int) {
	var tuples strings.Builder
	tuples.WriteString("folder:0#viewer@user:ann\nfolder:0#viewer@group:x#member\ngroup:x#member@user:bob\nchain:0#parent@folder:20\n")
	limit := depth + 70
	for i := range limit {
		fmt.Fprintf(&tuples, "folder:%d#parent@folder:%d\nchain:%d#parent@chain:%d\ngroup:%d#member@group:%d#member\n", i+1, i, i+1, i, i+1, i)
	}
	tuples.WriteString("group:0#member@user:ann\ngroup:0#member@group:x#member\n")
	w := newWorld(t, chains, tuples.String())
	w.limits.Depth = depth
	for _, text := range []string{
		"folder:?#view@user:", "folder:?#see@user:", "chain:?#view@user:", "chain:?#see@user:", "chain:?#once@user:", "group:?#member@user:",
	} {
		for _, id := range []string{"ann", "bob"} {
			got, _, err := w.listing(text + id)
			if err != nil {
				t.Fatal(err)
			}
			w.expectAsCheck(text+id, limit, got)
		}
	}
	for _, object := range []string{
		fmt.Sprint("folder:", depth-3), fmt.Sprint("folder:", depth-1), fmt.Sprint("folder:", depth), fmt.Sprint("folder:", depth+1), fmt.Sprint("folder:", limit),
		fmt.Sprint("chain:", depth-22), fmt.Sprint("chain:", depth-21), fmt.Sprint("chain:", depth-20),
	} {
		for _, permission := range []string{"view", "see"} {
			got, _, err := w.listing(object + "#" + permission + "@user:?")
			if err != nil {
				t.Fatal(err)
			}
			for _, id := range []string{"ann", "bob", "nobody"} {
				query := w.query(object + "#" + permission + "@user:" + id)
				want := outcome(w.runQuery(query))
				if is := decisionOf(got, id); is != want {
					t.Errorf("%s of %s#%s: %s, Check says %s", id, object, permission, is, want)
				}
				e, err := w.graph.Explain(context.Background(), w.view(), query)
				if is := outcome(Result{Decision: e.Decision}, err); is != want {
					t.Errorf("%s of %s#%s is explained: %s, Check says %s", id, object, permission, is, want)
				}
			}
		}
	}
}

// decisionOf returns the outcome that a listing implies for an ID.
func decisionOf(listing []string, id string) string {
	for _, name := range []string{id, "*"} {
		for _, line := range listing {
			if line == name {
				return "allowed"
			}
			if message, ok := strings.CutPrefix(line, name+": "); ok {
				return "error: " + message
			}
		}
	}
	return "denied"
}

// expectAsCheck compares a listing with Check, for the IDs from limit-120 to limit.
func (w *world) expectAsCheck(text string, limit int, listing []string) {
	w.t.Helper()
	for i := limit - 120; i <= limit; i++ {
		id := fmt.Sprint(i)
		want := outcome(w.runQuery(w.query(strings.Replace(text, "?", id, 1))))
		if is := decisionOf(listing, id); is != want {
			w.t.Errorf("%s of %s: %s, Check says %s", id, text, is, want)
		}
	}
}

func TestList_EndsWhenItsContextDoes(t *testing.T) {
	var tuples strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&tuples, "doc:%d#viewer@user:ann\ndoc:a#viewer@user:u%d\n", i, i)
	}
	w := newWorld(t, basic, tuples.String())
	for _, permission := range []string{"view", "see"} {
		for _, after := range []int{0, 1, 500} {
			ctx, cancel := context.WithCancel(context.Background())
			n := 0
			yield := func(Listed) bool {
				n++
				if n == after {
					cancel()
				}
				return true
			}
			if after == 0 {
				cancel()
			}
			_, err := w.graph.ListObjects(ctx, w.view(), &ObjectsQuery{Type: "doc", Permission: permission,
				Subjects: []tuple.Subject{{Type: "user", ID: "ann"}}, Now: noon}, yield)
			if !errors.Is(err, context.Canceled) || n > after+2*pauseEvery {
				t.Errorf("objects by %s, cancelled after %d: got %d more and %v, want few more and context.Canceled", permission, after, n-after, err)
			}
			if after > 0 {
				ctx, cancel = context.WithCancel(context.Background())
			}
			n = 0
			_, err = w.graph.ListSubjects(ctx, w.view(), &SubjectsQuery{Object: tuple.Object{Type: "doc", ID: "a"},
				Permission: permission, Type: "user", Now: noon}, yield)
			if !errors.Is(err, context.Canceled) || n > after+2*pauseEvery {
				t.Errorf("subjects by %s, cancelled after %d: got %d more and %v, want few more and context.Canceled", permission, after, n-after, err)
			}
			cancel()
		}
	}
}

// If the context ends while a result is being checked, the whole list fails. The error is never reported
// as the error of that one result.
func TestList_EndsInTheMiddleOfADecision(t *testing.T) {
	w := newWorld(t, traitSchema, `
		doc:a#viewer@user:ann[over:{"limit":18}]
		doc:b#viewer@user:ann
		doc:a#banned@user:bob
		doc:a#viewer@user:bob
		doc:b#banned@user:ann[over:{"limit":18}]
		doc:a#viewer@user:*[over:{"limit":1}]`)
	q := w.query(`doc:a#see@user:ann {"age":5}`)
	for left := range 40 {
		yield := func(l Listed) bool {
			if l.Err != nil {
				t.Errorf("cancelled after %d polls: got %+v, want a result without an error", left, l)
			}
			return true
		}
		ctx := harness.EndsAfter(left, context.Canceled)
		_, err := w.graph.ListObjects(ctx, w.view(), &ObjectsQuery{Type: "doc",
			Permission: "see", Subjects: q.Subjects, Context: q.Context, Now: noon}, yield)
		if (err == nil) != (ctx.Left >= 0) || (err != nil && !errors.Is(err, context.Canceled)) {
			t.Errorf("objects, cancelled after %d polls: got %v, want context.Canceled if and only if the list saw the cancellation", left, err)
		}
		ctx = harness.EndsAfter(left, context.Canceled)
		_, err = w.graph.ListSubjects(ctx, w.view(), &SubjectsQuery{Object: q.Object,
			Permission: "see", Type: "user", Context: q.Context, Now: noon}, yield)
		if (err == nil) != (ctx.Left >= 0) || (err != nil && !errors.Is(err, context.Canceled)) {
			t.Errorf("subjects, cancelled after %d polls: got %v, want context.Canceled if and only if the list saw the cancellation", left, err)
		}
	}
}

// The reads of the checks that a list makes count toward the cost and the limit of the list.
func TestList_DecisionsCountAgainstTheList(t *testing.T) {
	var tuples strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&tuples, "doc:d%d#viewer@user:ann\ndoc:a#viewer@user:u%d\n", i, i)
	}
	w := newWorld(t, basic, tuples.String()+"doc:a#banned@user:u1\ndoc:d1#banned@user:ann")
	for _, text := range []string{"doc:?#see@user:ann", "doc:a#see@user:?"} {
		_, cost, err := w.listing(text)
		if err != nil || cost.Reads < 2000 || cost.Steps < 1000 {
			t.Errorf("%s: got %+v, %v, want at least 2,000 reads and 1,000 steps", text, cost, err)
		}
		q := w.query(text)
		limits, yield := Limits{List: cost.Reads - 500}, func(Listed) bool { return true }
		if q.Object.ID == "?" {
			_, err = w.graph.ListObjects(context.Background(), w.view(), &ObjectsQuery{Type: "doc", Permission: "see",
				Subjects: q.Subjects, Now: noon, Limits: limits}, yield)
		} else {
			_, err = w.graph.ListSubjects(context.Background(), w.view(), &SubjectsQuery{Object: q.Object, Permission: "see",
				Type: "user", Now: noon, Limits: limits}, yield)
		}
		if limit := (*LimitError)(nil); !errors.As(err, &limit) || limit.Max != limits.List {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestList_StopsWhenTheCallerHasEnough(t *testing.T) {
	if testing.Short() {
		t.Skip("builds lists of 100,000 results")
	}
	harness.SkipUnderRace(t)
	w := listWorld(t)
	for i, l := range longLists {
		n := 0
		if err := w.runLong(i, false, func(Listed) bool { n++; return n < 10 }); err != nil || n != min(10, l.want) {
			t.Errorf("%s: got %d results, %v, want %d", l.name, n, err, min(10, l.want))
		}
	}
}

// A list of more than 65,536 results yields each ID once, and does not allocate for each result.
func TestList_ManyResults(t *testing.T) {
	if testing.Short() {
		t.Skip("builds lists of 100,000 results")
	}
	harness.SkipUnderRace(t)
	w := listWorld(t)
	for i, l := range longLists {
		seen := make(map[string]bool, l.want)
		var last uint64
		err := w.runLong(i, false, func(r Listed) bool {
			if seen[r.ID] || r.Position <= last || r.Err != nil || r.Missing != nil {
				t.Fatalf("%s: got %+v, want a new, unconditional result at a later position", l.name, r)
			}
			seen[r.ID], last = true, r.Position
			return true
		})
		if err != nil || len(seen) != l.want {
			t.Errorf("%s: got %d results, %v, want %d", l.name, len(seen), err, l.want)
		}
		allocs := allocations.PerRun(1, 400, func() { _ = w.runLong(i, false, func(Listed) bool { return true }) })
		if !harness.UnderRace && allocs > 400 {
			t.Errorf("%s: got %v allocations, want at most 400", l.name, allocs)
		}
	}
}

// TestList_PagesOfManyResults continues a long list in the middle.
func TestList_PagesOfManyResults(t *testing.T) {
	if testing.Short() {
		t.Skip("builds lists of 100,000 results")
	}
	harness.SkipUnderRace(t)
	w := listWorld(t)
	for _, permission := range []string{"viewer", "see"} {
		whole, pages := w.direct(permission, 0, many), []string(nil)
		for skip := uint64(0); ; {
			page := w.direct(permission, skip, 33_333)
			for _, l := range page {
				pages, skip = append(pages, l.ID), l.Position
			}
			if len(page) < 33_333 {
				break
			}
		}
		if len(pages) != len(whole) || !slices.EqualFunc(whole, pages, func(l Listed, id string) bool { return l.ID == id }) {
			t.Errorf("%s: got %d results in pages, want the same %d as in one list", permission, len(pages), len(whole))
		}
	}
}

// direct lists some documents of user:direct.
func (w *world) direct(permission string, skip uint64, limit int) []Listed {
	w.t.Helper()
	var out []Listed
	_, err := w.graph.ListObjects(context.Background(), w.view(), &ObjectsQuery{Type: "doc", Permission: permission,
		Subjects: []tuple.Subject{{Type: "user", ID: "direct"}}, Now: noon, Skip: skip},
		func(l Listed) bool { out = append(out, l); return len(out) < limit })
	if err != nil {
		w.t.Fatal(err)
	}
	return out
}

func TestList_Concurrent(t *testing.T) {
	w := newWorld(t, basic, `
		doc:a#viewer@user:ann
		doc:a#folder@folder:f
		folder:f#viewer@group:x#member
		group:x#member@user:bob
		doc:a#approved@user:ann`)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for range 100 {
				w.expectLists(`
					doc:?#view@user:ann = a
					doc:?#read@user:ann = a
					doc:?#view@user:bob = a
					folder:?#view@user:bob = f
					doc:a#view@user:? = ann bob
					doc:a#read@user:? = ann`)
			}
		})
	}
	all.Wait()
}
