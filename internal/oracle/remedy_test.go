package oracle

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/internal/testing/random"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// TestRemedy_AgreesWithTheOracle writes each remedy and compares all answers before and after.
func TestRemedy_AgreesWithTheOracle(t *testing.T) {
	remedies := map[graph.Decision]int{}
	several := 0
	worlds(t, 250, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Negation: true, Traits: seed%2 == 0})
		all := w.history(2)
		for _, a := range all {
			if a.rev != all[len(all)-1].rev {
				continue // remedies are written to the newest revision
			}
			a.question.Subjects = a.question.Subjects[:1]
			r := w.reason(a)
			if err := r.FindRemedies(context.Background(), w.graph, viewOf(t, w.store, a.rev), &a.question); err != nil {
				t.Fatal(err)
			}
			if text := r.String(); strings.Count(text, "\n") > 12 {
				t.Errorf("seed %d: more than 12 lines:\n%s", seed, text)
			}
			for i := range r.Remedies {
				w.tryRemedy(a, r, &r.Remedies[i])
				remedies[r.Decision]++
				several += len(r.Remedies[i].Changes) - 1
			}
		}
	})
	t.Logf("%v remedies, %d further tuples", remedies, several)
	if remedies[graph.Denied] < 100 || remedies[graph.Allowed] < 100 || several < 20 {
		t.Errorf("only %v remedies, %d further tuples", remedies, several)
	}
}

// tryRemedy writes a remedy, compares all answers, and undoes it.
func (w *world) tryRemedy(a asked, r *reason.Reason, m *reason.Remedy) {
	w.t.Helper()
	c := testCase{w.schema, w.tuples[a.rev], a.question}
	fail := func(format string, args ...any) {
		w.t.Helper()
		w.t.Fatalf("seed %d: %s: %s\n%s\n%s", w.seed, m, fmt.Sprintf(format, args...), r, c.scenario("?"))
	}
	do := store.Command{Kind: store.KindWrite, Tenant: tenant, Time: random.Begin}
	undo, after := do, slices.Clone(c.tuples)
	for _, t := range m.Changes {
		same := func(old tuple.Tuple) bool { return old.Key() == t.Key() }
		if i := slices.IndexFunc(after, same); i >= 0 {
			undo.Updates = append(undo.Updates, store.Update{Op: store.OpTouch, Tuple: after[i]})
			after = slices.Delete(after, i, i+1)
		} else {
			undo.Updates = append(undo.Updates, store.Update{Op: store.OpDelete, Tuple: t})
		}
		if t.Expires == graph.Hidden {
			t.Expires = 0
			do.Updates = append(do.Updates, store.Update{Op: store.OpDelete, Tuple: t})
			continue
		}
		do.Updates = append(do.Updates, store.Update{Op: store.OpTouch, Tuple: t})
		after = append(after, t)
	}
	wanted := Allowed
	if r.Decision == graph.Allowed {
		wanted = Denied
	}
	if got := ask(w.t, w.graph, w.store, w.apply(do), a.question); got.Value != wanted {
		fail("the answer is %v", got)
	}
	w.apply(undo)
	w.compareEffects(c, after, m, fail)
}

// compareEffects compares the effects of a remedy, after which there are other tuples, with the
// answers of the oracle.
func (w *world) compareEffects(c testCase, after []tuple.Tuple, m *reason.Remedy, fail func(format string, args ...any)) {
	w.t.Helper()
	q := c.question
	o, s := q.Object, q.Subjects[0]
	solve := func(tuples []tuple.Tuple, q graph.Question) Table {
		at := *w.caveats
		at.Tuples = tuples
		return Solve(&at, &q)
	}
	was, is := solve(c.tuples, q), solve(after, q)
	permissions, objects, subjects := changes{}, changes{}, changes{}
	for _, name := range w.schema.Definition(o.Type).Permissions() {
		if name != q.Permission {
			permissions.add(name, was[Atom{o, name}], is[Atom{o, name}])
		}
	}
	for _, other := range c.names(o.Type) {
		if at := (Atom{other, q.Permission}); other != o {
			objects.add(other.ID, was[at], is[at])
		}
	}
	for _, other := range c.names(s.Type) {
		if other == s.Object() {
			continue
		}
		q.Subjects = []tuple.Subject{{Type: s.Type, ID: other.ID, Relation: s.Relation}}
		at := Atom{o, q.Permission}
		subjects.add(other.ID, solve(c.tuples, q)[at], solve(after, q)[at])
	}
	if !permissions.are(&m.Permissions) || !objects.are(&m.Objects) || !subjects.are(&m.Subjects) {
		fail("it has the effects\n%+v\nreally\n%v\n%v\n%v", m.Effects, permissions, objects, subjects)
	}
}

// changes has the names that gain (true) or lose access.
type changes map[string]bool

func (c changes) add(name string, was, is Bounds) {
	if (was.Value() == Allowed) != (is.Value() == Allowed) {
		c[name] = is.Value() == Allowed
	}
}

// are reports whether e has the same changes. A wildcard in e means all subjects that no
// tuple names, and for others that e does not mention.
func (c changes) are(e *reason.Effect) bool {
	mentioned, wildcard := 0, false
	for gain, names := range map[bool][]string{true: e.Gained.First, false: e.Lost.First} {
		for _, name := range names {
			if name == tuple.Wildcard {
				name, wildcard = "nobody-has-heard-of", true
			}
			if real, changed := c[name]; !changed || real != gain {
				return false
			}
			mentioned++
		}
	}
	return !e.Truncated && (wildcard || mentioned == len(c))
}
