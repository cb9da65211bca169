package oracle

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/internal/testing/random"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// TestRemedy_AgreesWithTheOracle writes each remedy and compares all answers before and after.
func TestRemedy_AgreesWithTheOracle(t *testing.T) {
	remedies := map[graph.Decision]int{}
	several := 0
	worlds(t, 130, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Negation: true, Traits: seed%2 == 0, NegativeCycles: seed%5 == 0})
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
	if remedies[graph.Denied] < minCases(100) || remedies[graph.Allowed] < minCases(100) || several < minCases(10) {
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
	for _, change := range m.Changes {
		t := change.Tuple
		same := func(old tuple.Tuple) bool { return old.Key() == t.Key() }
		if i := slices.IndexFunc(after, same); i >= 0 {
			undo.Updates = append(undo.Updates, store.Update{Op: store.OpTouch, Tuple: after[i]})
			after = slices.Delete(after, i, i+1)
		} else {
			undo.Updates = append(undo.Updates, store.Update{Op: store.OpDelete, Tuple: t})
		}
		if change.Effect == graph.EffectHide {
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
	asked := accessKey{q.Object, q.Permission, q.Subjects[0]}
	want := newTruth(w.t, rand.New(rand.NewPCG(w.seed, 2)), [2]*schema.Schema{w.schema, w.schema}, [2][]tuple.Tuple{c.tuples, after}, q.Now, q.Subjects[0])
	isLeftOut := func(k accessKey) bool {
		return k == asked || slices.ContainsFunc(m.Changes, func(t graph.Override) bool { return k == accessKey{t.Object, t.Relation, t.Subject} })
	}
	if why := want.contradiction(&m.Impact, impact.Member{Type: q.Object.Type, Name: q.Permission}, isLeftOut); why != "" || !m.Impact.IsComplete() {
		fail("%s\n%s", why, &m.Impact)
	}
	if (m.Text() == "no other effect") != (len(m.Impact.Permissions) == 0) {
		fail("it has the text %q", m.Text())
	}
	permissions, objects := 0, 0
	for k := range want.answers {
		switch {
		case want.direction(k) == 0 || isLeftOut(k) || k.subject != asked.subject || k.object.Type != q.Object.Type:
		case k.object == q.Object && want.isCompared(impact.Member{Type: k.object.Type, Name: k.permission}):
			permissions++
		case k.permission == q.Permission:
			objects++
		}
	}
	if m.Permissions.Gained.Count+m.Permissions.Lost.Count != permissions || m.Objects.Gained.Count+m.Objects.Lost.Count != objects {
		fail("it has the effects %+v, but %d permissions and %d objects change", m.Effects, permissions, objects)
	}
}
