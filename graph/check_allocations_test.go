package graph

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// benchSchema has 4 levels of inheritance and nested groups.
const benchSchema = `
definition user {}
definition group { relation member: user | group#member }
definition organization { relation admin: user | group#member; relation viewer: user | group#member
	permission administrate = admin
	permission view = viewer + administrate }
definition cloud { relation organization: organization; relation admin: user | group#member; relation viewer: user | group#member
	permission administrate = admin + organization->administrate
	permission view = viewer + administrate + organization->view }
definition folder { relation cloud: cloud; relation admin: user | group#member; relation viewer: user | group#member
	permission administrate = admin + cloud->administrate
	permission view = viewer + administrate + cloud->view }
definition instance { relation folder: folder; relation viewer: user | group#member; relation banned: user | group#member
	permission view = viewer + folder->view
	permission see = view - banned }`

func benchWorld(t testing.TB) *world {
	var b strings.Builder
	b.WriteString(`
		organization:o#viewer@group:g0#member
		cloud:c#organization@organization:o
		folder:f#cloud@cloud:c
		instance:i#folder@folder:f
		instance:i#viewer@user:direct
		instance:i#viewer@group:wide#member
		instance:i#banned@user:banned
		group:g4#member@user:deep
	`)
	for i := range 4 {
		fmt.Fprintf(&b, "group:g%d#member@group:g%d#member\n", i, i+1)
	}
	for i := range 10_000 {
		fmt.Fprintf(&b, "group:wide#member@user:w%d\n", i)
	}
	w := newWorld(t, benchSchema, b.String())
	return w
}

// hot lists typical queries, which must be fast and must not allocate.
var hot = []struct{ name, query, want string }{
	{"Direct", "instance:i#viewer@user:direct", "allowed"},
	{"Inherited4Groups5", "instance:i#view@user:deep", "allowed"},
	{"Wide10000", "instance:i#viewer@user:w7777", "allowed"},
	{"Exclusion", "instance:i#see@user:direct", "allowed"},
	{"Excluded", "instance:i#see@user:banned", "denied"},
	{"Denied", "instance:i#view@user:nobody", "denied"},
	{"DeniedKnown", "instance:i#view@user:banned", "denied"},
}

// A check with several subjects does not allocate, even if no tuple names some of them.
func TestCheck_SetsOfSubjectsAllocateNothing(t *testing.T) {
	w := newWorld(t, `
		definition user {}
		definition system {}
		definition group { relation member: user }
		definition doc { relation viewer: user | group#member | system
			permission view = viewer }`, `
		doc:a#viewer@system:all
		doc:b#viewer@group:g#member
		group:g#member@user:ann`)
	ctx, v := context.Background(), w.view()
	for doc, want := range map[string]Decision{"a": Allowed, "b": Allowed} {
		q := w.query("doc:" + doc + "#view@user:ann")
		for _, id := range []string{"all", "new", "newer", "newest", "none"} {
			q.Subjects = append(q.Subjects, tuple.Subject{Type: "system", ID: id})
		}
		n := allocations.PerRun(1000, 0, func() {
			if a, err := w.graph.Check(ctx, v, q); err != nil || a.Decision != want {
				t.Fatal(a, err)
			}
		})
		if n != 0 && !harness.UnderRace {
			t.Errorf("doc:%s: got %v allocations, want 0", doc, n)
		}
	}
}

func TestCheck_DefiniteDecisionsAllocateNothing(t *testing.T) {
	w := benchWorld(t)
	ctx, v := context.Background(), w.view()
	for _, h := range hot {
		q := w.query(h.query)
		n := allocations.PerRun(1000, 0, func() {
			if got := outcome(w.graph.Check(ctx, v, q)); got != h.want {
				t.Fatalf("%s: got %s, want %s", h.query, got, h.want)
			}
		})
		if n != 0 && !harness.UnderRace {
			t.Errorf("%s: got %v allocations, want 0", h.query, n)
		}
	}
}
