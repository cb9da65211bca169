package check

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestEntry_OnlyRelevantWritesInvalidate(t *testing.T) {
	const text = `
use expiration
caveat over(age int) { age > 18 }
definition user { relation deputy: user }
definition robot {}
definition group { relation member: user | user with expiration | group#member }
definition folder { relation viewer: group#member }
definition doc {
	relation folder: folder | folder with expiration | folder with over
	relation source: group | robot
	relation owner: user
	relation banned: user | user:*
	relation other: user
	permission view = (owner->deputy + folder->viewer + source.all(member)) - (banned + owner)
}`

	// Each case lists writes, and says whether the cached result survives them.
	for writes, isHit := range map[string]bool{
		"doc:a#other@user:ann":                                true,
		"doc:b#folder@folder:f":                               true,
		"doc:b#banned@user:ann":                               true,
		"-doc:b#banned@user:*":                                true,
		"doc:a#banned@user:bob":                               true,
		"group:ops#member@user:ann group:eng#member@user:bob": true,
		"group:ops#member@group:eng#member":                   true,

		"doc:a#banned@user:ann":                                       false,
		"doc:a#banned@user:cid":                                       false,
		"doc:a#banned@user:*":                                         false,
		"doc:a#owner@user:bob":                                        false,
		"doc:a#source@robot:r":                                        false,
		"-doc:a#folder@folder:f":                                      false,
		"-folder:f#viewer@group:eng#member":                           false,
		"-group:core#member@user:ann":                                 false,
		"group:core#member@group:ops#member":                          false,
		"folder:expired#viewer@group:ops#member":                      false,
		"folder:caveated#viewer@group:ops#member":                     false,
		"group:core#member@user:ann[expiration:2020-01-01T00:00:00Z]": false,
	} {
		// The store keeps counters only for tuple sets of at least 8 versions.
		for _, padding := range []int{0, 10} {
			t.Run(fmt.Sprint(writes, "/", padding), func(t *testing.T) {
				w := newWorld(t, Options{Eager: true, MaxCost: 1 << 20})
				w.graph = w.compile(text)
				w.change(store.OpTouch, "doc:a#folder@folder:f", "folder:f#viewer@group:eng#member", "group:eng#member@group:core#member",
					"group:core#member@user:ann", "doc:b#banned@user:*", "doc:b#other@user:cid",
					"doc:a#folder@folder:expired[expiration:2020-01-01T00:00:00Z]", `doc:a#folder@folder:caveated[over:{"age":1}]`)
				w.many(padding, "doc:a#folder@folder:f%d", "folder:f#viewer@group:g%d#member", "group:h%d#member@user:ann")

				q := w.query("doc:a#view@user:ann")
				q.Subjects = append(q.Subjects, w.query("doc:a#view@user:cid").Subjects...)
				w.expect(q, 0, graph.Allowed, false)
				w.writeEach(writes)
				w.expect(q, 0, harness.Must(w.graph.Check(t.Context(), w.view(0), q)).Decision, isHit)
			})
		}
	}
}

// writeEach writes each of the space-separated tuples in its own revision. A leading "-" marks a deletion.
func (w *world) writeEach(writes string) {
	for write := range strings.FieldsSeq(writes) {
		if deleted, ok := strings.CutPrefix(write, "-"); ok {
			w.change(store.OpDelete, deleted)
		} else {
			w.change(store.OpTouch, write)
		}
	}
}

func TestEntry_SurvivesChangesToOtherGroups(t *testing.T) {
	const text = `
definition user {}
definition team { relation member: user | user:* }
definition group {
	relation member: team#member | group#member
	relation lead: user
	permission manage = lead
}
definition doc {
	relation viewer: group#member
	relation banned: group#member | group#manage
	relation rival: group#member
	permission view = (viewer - rival->lead) - (banned + rival)
}`

	for writes, isHit := range map[string]bool{
		"doc:a#banned@group:ops#member":     true,
		"group:eng#member@group:ops#member": true,
		"doc:b#banned@group:eng#member":     true,

		"doc:a#banned@group:eng#member":                          false,
		"doc:a#banned@group:public#member":                       false,
		"doc:a#banned@group:ops#manage":                          false,
		"doc:a#rival@group:ops#member":                           false,
		"-group:eng#member@group:core#member":                    false,
		"-team:t#member@user:ann -doc:a#viewer@group:eng#member": false,

		// After these writes, group:eng is neither reachable nor one of ann's groups.
		"-group:eng#member@group:core#member -doc:a#viewer@group:eng#member": false,
	} {
		// With many teams, there is no budget to find the groups.
		for _, teams := range []int{0, minBudget / 2} {
			t.Run(fmt.Sprint(writes, "/", teams), func(t *testing.T) {
				w := newWorld(t, Options{Eager: true, MaxCost: 1 << 20})
				w.graph = w.compile(text)
				w.writeEach(`doc:a#viewer@group:eng#member group:eng#member@group:core#member group:core#member@team:t#member
					team:t#member@user:ann group:public#member@team:all#member team:all#member@user:* group:ops#lead@user:ann`)
				w.many(teams, "team:t%d#member@user:ann")

				q := w.query("doc:a#view@user:ann")
				w.expect(q, 0, graph.Allowed, false)
				w.writeEach(writes)
				if !isHit {
					w.expect(q, 0, graph.Denied, false)
				} else if teams == 0 {
					w.expect(q, 0, graph.Allowed, true)
				}
			})
		}
	}
}

func TestIsUnchanged_GroupsLeaveBudgetForTheSearch(t *testing.T) {
	var types, usersets strings.Builder
	for i := range 100 {
		fmt.Fprintf(&types, "definition team%d { relation member: user }\n", i)
		fmt.Fprintf(&usersets, " | team%d#member", i)
	}
	w := newWorld(t, Options{})
	g := w.compile(fmt.Sprintf("definition user {}\n%sdefinition doc { relation viewer: user%s }", &types, &usersets))
	w.many(200, "team0:t%d#member@user:ann")
	w.writeEach("doc:a#viewer@user:ann doc:b#viewer@team0:other#member")
	v := w.view(0)
	r := harness.Must(g.Resolve(t.Context(), v, w.query("doc:a#viewer@user:ann")))
	const budget = 1000
	if ok, cost := g.IsUnchanged(&v, w.rev-1, graph.Subcheck{Program: r.Program, Object: r.Object}, r.Subjects(), budget); !ok || cost > budget {
		t.Errorf("got %t after %d lookups, want true after at most %d", ok, cost, budget)
	}
}

func TestEntry_IsStaleInDoubt(t *testing.T) {
	for _, books := range []int{minBudget, maxBudget + 1} {
		for _, isTrimmed := range []bool{false, true} {
			w := newShelves(t, Options{Eager: true, MaxCost: 1 << 20})
			w.many(books, "shelf:a#book@book:b%d", "book:b%d#reader@user:ann")
			q := w.query("shelf:a#export@user:ann")
			w.expect(q, 0, graph.Allowed, false)
			w.change(store.OpDelete, "book:b0#reader@user:ann")
			if isTrimmed {
				w.change(store.OpTouch, "book:x#reader@user:bob")
				w.change(store.OpTouch, "book:y#reader@user:bob")
				w.apply(store.Command{Kind: store.KindHorizon, Horizon: w.rev})
			}
			w.expect(q, 0, graph.Denied, false)
		}
	}
}

// Wherever the budget runs out, a revocation at the end of a chain of types is noticed. There are more types than
// a type mask has bits.
func TestIsUnchanged_WithEveryBudget(t *testing.T) {
	for _, types := range []int{5, 70} {
		w := newWorld(t, Options{MaxCost: -1})
		text := "definition user {}\ndefinition t0 { relation view: user }\n"
		w.change(store.OpTouch, "t0:a#view@user:ann")
		for i := range types {
			text += fmt.Sprintf("definition t%d { relation view: t%d#view }\n", i+1, i)
			w.change(store.OpTouch, fmt.Sprintf("t%d:a#view@t%d:a#view", i+1, i))
		}
		w.change(store.OpDelete, "t0:a#view@user:ann")
		g, v := w.compile(text), w.view(0)
		r := harness.Must(g.Resolve(t.Context(), v, w.query(fmt.Sprintf("t%d:a#view@user:ann", types))))
		for budget := range 500 {
			if ok, _ := g.IsUnchanged(&v, w.rev-1, graph.Subcheck{Program: r.Program, Object: r.Object}, r.Subjects(), budget); ok {
				t.Fatalf("%d types, budget %d: got unchanged, want changed", types, budget)
			}
		}
	}
}

// The test plants a wrong result under the hash of a check, with a key that differs in one field.
func TestEntry_HashCollisionIsAMiss(t *testing.T) {
	for field, change := range map[string]func(*key){
		"none":       func(*key) {},
		"graph":      func(k *key) { k.graph++ },
		"generation": func(k *key) { k.generation++ },
		"program":    func(k *key) { k.Program++ },
		"object":     func(k *key) { k.Object++ },
		"depth":      func(k *key) { k.Depth++ },
		"subjects":   func(k *key) { k.subjects[0].ID++ },
		"limits":     func(k *key) { k.limits.Reads++ },
		"context":    func(k *key) { k.context[31]++ },
	} {
		t.Run(field, func(t *testing.T) {
			w := newWorld(t, Options{Eager: true, MaxCost: 1 << 20})
			w.change(store.OpTouch, "doc:a#banned@user:ann")
			q := w.query("doc:a#see@user:ann")
			b := w.checker.OpenBatch(t.Context(), w.graph, w.view(0))
			defer b.Close()
			b.Check([]graph.Query{*q}, make([]BatchItemResult, 1))
			w.checker.Wait()
			k, _ := b.keyOf(b.wholeCheck())
			change(&k)
			w.checker.put(newEntry(&k, w.rev, &graph.Result{Decision: graph.Allowed, Until: noon + 1}, 0))
			if field == "none" {
				w.expect(q, 0, graph.Allowed, true)
				return
			}
			w.expect(q, 0, graph.Denied, false)

			w.checker.flights[k.hash] = []*flight{{key: k, revision: w.rev}}
			b.query = new(harness.Must(w.graph.Resolve(t.Context(), w.view(0), q)))
			b.waiter = &scheduler{}
			if err := b.Coalesce(true); err != nil {
				t.Errorf("got %v, want no wait for the flight of another check", err)
			}
		})
	}
}
