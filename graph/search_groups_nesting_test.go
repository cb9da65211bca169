package graph

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// nesting is a set of group#member tuples in text form. It serves as a simple reference model of nested groups.
type nesting map[string]bool

func (n nesting) holds(group, member string, seen map[string]bool) bool {
	if seen[group] {
		return false
	}
	seen[group] = true
	if n[fmt.Sprintf("group:%s#member@%s", group, member)] {
		return true
	}
	for i := range nestedGroups {
		below := fmt.Sprintf("g%d", i)
		if n[fmt.Sprintf("group:%s#member@group:%s#member", group, below)] && n.holds(below, member, seen) {
			return true
		}
	}
	return false
}

const nestedGroups, nestedUsers = 9, 3

// nestingAt pairs a view with the tuples that it should contain.
type nestingAt struct {
	view  store.View
	model nesting
}

// check checks twice whether a random user is in a random group, and compares both results with the model.
func (at *nestingAt) check(t *testing.T, g *Graph, rng *rand.Rand) {
	group, user := fmt.Sprintf("g%d", rng.IntN(nestedGroups)), fmt.Sprintf("u%d", rng.IntN(nestedUsers))
	q := &Query{
		Object: tuple.Object{Type: "doc", ID: group}, Permission: "view",
		Subjects: []tuple.Subject{{Type: "user", ID: user}}, Now: noon,
	}
	want := Denied
	if at.model.holds(group, "user:"+user, map[string]bool{}) {
		want = Allowed
	}
	first, err := g.Check(t.Context(), at.view, q)
	again, errAgain := g.Check(t.Context(), at.view, q)
	if err != nil || errAgain != nil || first.Decision != want || !cmp.Equal(first, again) {
		t.Errorf("revision %d: %s in %s: %v %v, then %v %v, want %v", at.view.Revision(), user, group, first, err, again, errAgain, want)
	}
}

// Each view sees the nesting of groups at its own revision, even while a writer changes the groups.
func TestGroups_FollowEveryChange(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	documents := "group:dead#member@user:dead\n"
	for i := range nestedGroups {
		documents += fmt.Sprintf("doc:g%d#viewer@group:g%d#member\n", i, i)
	}
	w := newWorld(t, basic, documents)
	now := nesting{}
	history := []*nestingAt{{w.view(), now}}
	for i := range 600 {
		if i == 300 {
			w.collect()
			for range 100 { // views of both generations
				(&nestingAt{w.view(), now}).check(t, w.graph, rng)
				history[len(history)-1].check(t, w.graph, rng)
			}
		}
		now = w.change(rng, now)
		history = append(history, &nestingAt{w.view(), now})
		var together sync.WaitGroup
		for range 2 {
			own := rand.New(rand.NewPCG(rng.Uint64(), 0))
			together.Go(func() {
				for range 3 {
					history[max(0, len(history)-1-own.IntN(8))].check(t, w.graph, own)
				}
			})
		}
		together.Wait()
		if t.Failed() {
			return
		}
	}
}

// collect makes the store reclaim deleted tuples, which gives the objects new IDs.
func (w *world) collect() {
	w.t.Helper()
	var waste []tuple.Tuple
	for i := range 5000 {
		waste = append(waste, parseTuples(w.t, fmt.Sprintf("doc:waste%d#viewer@user:waste", i))...)
	}
	before := w.view().Generation()
	w.writeTuples(waste, store.OpTouch)
	w.writeTuples(waste, store.OpDelete)
	// This group had the lowest ID, so deleting it shifts the others.
	w.writeTuples(parseTuples(w.t, "group:dead#member@user:dead"), store.OpDelete)
	w.apply(store.Command{Kind: store.KindHorizon, Horizon: w.rev})
	if w.view().Generation() == before {
		w.t.Fatal("nothing is reclaimed")
	}
}

// change writes or deletes a random tuple, usually one that names a user, and returns the updated model.
func (w *world) change(rng *rand.Rand, from nesting) nesting {
	w.t.Helper()
	text := fmt.Sprintf("group:g%d#member@group:g%d#member", rng.IntN(nestedGroups), rng.IntN(nestedGroups))
	if rng.IntN(3) > 0 {
		text = fmt.Sprintf("group:g%d#member@user:u%d", rng.IntN(nestedGroups), rng.IntN(nestedUsers))
	}
	to := nesting{}
	for k := range from {
		to[k] = true
	}
	op := store.OpTouch
	if from[text] || rng.IntN(3) == 0 {
		op = store.OpDelete
		delete(to, text)
	} else {
		to[text] = true
	}
	w.writeTuples(parseTuples(w.t, text), op)
	return to
}
