package oracle_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/graph/render"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// explained is an explanation with the data that it must agree with.
type explained struct {
	*world
	rev         uint64
	query       graph.Query
	explanation *graph.Explanation
}

// explain returns the explanation of a check that has already run.
func (w *world) explain(a oracletest.RecordedCheck) explained {
	w.T.Helper()
	v, err := w.Store.View(oracletest.Tenant, a.Rev)
	if err != nil {
		w.T.Fatal(err)
	}
	x := explained{world: w, rev: a.Rev, query: a.Query}
	if x.explanation, err = w.Graph.Explain(context.Background(), v, &a.Query); x.explanation.Root == nil {
		x.fail("%v", err)
	}
	got := oracletest.Result{Value: oracle.Failed}
	if err == nil {
		got.Value, got.Missing = [...]oracle.Value{oracle.Denied, oracle.Conditional, oracle.Allowed}[x.explanation.Decision], x.explanation.Missing
	} else {
		got.Err = err.Error()
	}
	if strings.HasPrefix(a.Result.Err, "caveat ") && strings.HasPrefix(got.Err, "caveat ") {
		// If the caveats of several tuples fail, either of them may be found first.
		a.Result.Err = got.Err
	}
	if diff := cmp.Diff(a.Result, got); diff != "" || x.explanation.Err != got.Err {
		x.fail("explained (-want from Check +got from Explain), Err %q:\n%s", x.explanation.Err, diff)
	}
	return x
}

func (x *explained) fail(format string, args ...any) {
	x.T.Helper()
	c := testCase{x.Schema, x.Tuples[x.rev], x.query}
	var b strings.Builder
	if x.explanation != nil {
		_ = render.Explanation(&b, x.explanation)
	}
	x.T.Fatalf("seed %d, revision %d: %s\n%s\n%s", x.Seed, x.rev, fmt.Sprintf(format, args...), c.scenario("?"), b.String())
}

// each calls f for all steps.
func (x *explained) each(f func(s *graph.Step)) {
	var visit func(s *graph.Step)
	visit = func(s *graph.Step) {
		f(s)
		for _, c := range s.Children {
			visit(c)
		}
	}
	visit(x.explanation.Root)
}

// values maps outcomes to values.
var values = map[graph.Outcome]oracle.Value{
	graph.OutcomeDenied: oracle.Denied, graph.OutcomeConditional: oracle.Conditional,
	graph.OutcomeFailed: oracle.Failed, graph.OutcomeAllowed: oracle.Allowed,
	graph.OutcomeSkipped: oracle.Denied, // by the schema, or because the base is denied
}

// TestExplain_AgreesWithCheck compares the decision, and the outcome of every
// relation and permission in the explanation.
func TestExplain_AgreesWithCheck(t *testing.T) {
	var kinds [graph.StepCycle + 1]int
	oracletest.ForEachSeed(t, 500, func(seed uint64) {
		k := random.Everything
		k.Dense, k.NegativeCycles = seed%3 == 0, seed%2 == 0
		w := newWorld(t, seed, k)
		for _, a := range w.History(4) {
			x := w.explain(a)
			x.each(func(s *graph.Step) {
				kinds[s.Kind]++
				if s.Relation != "" {
					x.checkAtom(s, !k.NegativeCycles)
				}
			})
		}
	})
	for k := graph.StepRelation; k <= graph.StepCycle; k++ {
		t.Logf("%v: %d", k, kinds[k])
		if kinds[k] < oracletest.MinCases(20) {
			t.Errorf("got %d steps of kind %v, want at least %d", kinds[k], k, oracletest.MinCases(20))
		}
	}
}

// checkAtom runs a check for the atom of one step, and compares the outcomes. The missing parameters may
// differ, because the solver decides several atoms at once.
func (x *explained) checkAtom(s *graph.Step, names bool) {
	q := x.query
	q.Object, q.Permission = s.Object, s.Relation
	want := oracletest.Check(x.T, x.Graph, x.Store, x.rev, q)
	got := values[s.Outcome]
	if got != want.Value || (names && got == oracle.Conditional && !cmp.Equal(s.Missing, want.Missing)) {
		x.fail("%v %s#%s: got %v %q, want %v as when it is asked alone", s.Kind, s.Object, s.Relation, s.Outcome, s.Missing, want)
	}
}

// The outcome of a step follows from the outcomes of its children.
func TestExplain_StepsAddUp(t *testing.T) {
	oracletest.ForEachSeed(t, 400, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Negation: true, Traits: true, Dense: seed%3 == 0})
		for _, a := range w.History(4) {
			x := w.explain(a)
			x.each(func(s *graph.Step) {
				if want, ok := sum(s); ok && want != values[s.Outcome] {
					x.fail("%v %s#%s %s: got %v, want %v from its parts", s.Kind, s.Object, s.Relation, s.Text, s.Outcome, want)
				}
			})
		}
	})
}

// sum returns the value that results from the children of s, if the explanation
// shows all of them.
func sum(s *graph.Step) (oracle.Value, bool) {
	var of []oracle.Value
	for _, c := range s.Children {
		if c.Tuple == nil && c.Relation == "" && c.Text == "" {
			return 0, false // some tuples are omitted
		}
		of = append(of, values[c.Outcome])
	}
	switch s.Kind {
	case graph.StepSkipped, graph.StepCycle, graph.StepMember, graph.StepSelf:
		return 0, false
	case graph.StepTuple:
		own := oracle.Allowed
		if s.Caveat != nil {
			own = values[s.Caveat.Outcome]
		}
		if s.Expired || s.Note != "" {
			own = oracle.Denied
		}
		return min(own, minValue(of)), true
	case graph.StepIntersection:
		return minValue(of), true
	case graph.StepAll:
		if len(of) == 0 {
			return oracle.Denied, true
		}
		return minValue(of), true
	case graph.StepExclusion:
		return min(of[0], oracle.Not[of[1]]), true
	}
	out := oracle.Denied
	for _, v := range of {
		out = max(out, v)
	}
	return out, true
}

func minValue(of []oracle.Value) oracle.Value {
	out := oracle.Allowed
	for _, v := range of {
		out = min(out, v)
	}
	return out
}

// TestExplain_PathIsEnough repeats the query with only the tuples of the reason's paths.
func TestExplain_PathIsEnough(t *testing.T) {
	paths, saved, cut := 0, 0, 0
	oracletest.ForEachSeed(t, 400, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Traits: true, Dense: seed%2 == 0})
		for _, a := range w.History(4) {
			if a.Result.Value != oracle.Allowed {
				continue
			}
			x := w.explain(a)
			shown := x.path()
			if r := w.Reason(a); r.Access[0].Truncated {
				cut++
			} else {
				shown = oracletest.StoredTuples(r.Access[0].Paths)
			}
			if got := x.checkWith(shown); got.Value != oracle.Allowed {
				x.fail("got %v with only the tuples of the path, want allowed", got)
			}
			paths++
			saved += len(w.Tuples[a.Rev]) - len(shown)
		}
	})
	t.Logf("%d paths, %d tuples each not needed", paths, saved/max(1, paths))
	if paths < oracletest.MinCases(500) || cut > paths/100 {
		t.Errorf("got %d paths of which %d are cut, want at least %d with at most 1 %% cut", paths, cut, oracletest.MinCases(500))
	}
}

// path returns the stored tuples in the explanation. The schema must allow all of
// them.
func (x *explained) path() []tuple.Tuple {
	var out []tuple.Tuple
	x.each(func(s *graph.Step) {
		if s.Outcome != graph.OutcomeAllowed {
			x.fail("%v %s#%s on the path: got %v, want allowed", s.Kind, s.Object, s.Relation, s.Outcome)
		}
		if s.Kind == graph.StepTuple && !s.Contextual {
			out = append(out, *s.Tuple)
		}
	})
	return out
}

// checkWith runs the check on a store that has only these tuples, plus the contextual tuples that the
// explanation shows.
func (x *explained) checkWith(tuples []tuple.Tuple) oracletest.Result {
	q := x.query
	q.Contextual = nil
	x.each(func(s *graph.Step) {
		if s.Contextual && !slices.Contains(q.Contextual, *s.Tuple) {
			q.Contextual = append(q.Contextual, *s.Tuple)
		}
	})
	s := store.New(store.Options{})
	write := store.Command{Kind: store.KindWrite, Tenant: oracletest.Tenant}
	seen := map[tuple.Tuple]bool{} // an arrow and a relation can use the same tuple
	for _, tp := range tuples {
		if !seen[tp] {
			write.Updates = append(write.Updates, store.Update{Op: store.OpTouch, Tuple: tp})
			seen[tp] = true
		}
	}
	e := store.Entry{Commands: []store.Command{{Kind: store.KindInit, ClusterID: "c", Tenant: oracletest.Tenant}, write}}
	for _, o := range s.Apply(1, e.Append(nil)) {
		if err := o.Err(); err != nil {
			x.fail("%v", err)
		}
	}
	return oracletest.Check(x.T, compile(x.T, x.Schema, s), s, 1, q)
}

// With low limits, Explain still returns the result of Check, and never fails because of a limit that Check
// does not reach.
func TestExplain_LimitsChangeNoOutcome(t *testing.T) {
	failed, cut := 0, 0
	explain := func(seed uint64) {
		k := random.Everything
		k.Dense = seed%2 == 0
		w := newWorld(t, seed, k)
		w.Graph.SetSearchMode(graph.SearchAlways) // so that repeated queries have equal costs
		for _, a := range w.History(3) {
			a.Query.Limits.Depth = 1 + w.Rand.IntN(4)
			if w.Rand.IntN(3) == 0 {
				a.Query.Limits.Reads = 1 + w.Rand.IntN(300)
			}
			a.Result = oracletest.Check(t, w.Graph, w.Store, a.Rev, a.Query)
			if strings.Contains(a.Result.Err, "the reads limit") {
				continue // this error has no explanation
			}
			x := w.explain(a)
			if strings.Contains(a.Result.Err, "limit of") {
				failed++
			}
			x.each(func(s *graph.Step) {
				if strings.HasPrefix(s.Note, "omitted: the read limit") {
					cut++
				}
			})
		}
	}
	explain(1798047489893550886) // Check exceeds the depth limit where the explanation does not
	oracletest.ForEachSeed(t, 300, explain)
	if failed < oracletest.MinCases(50) || cut < oracletest.MinCases(50) {
		t.Errorf("got %d questions that met a limit and %d omitted steps, want at least %d of each", failed, cut, oracletest.MinCases(50))
	}
}
