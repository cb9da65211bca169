package oracle

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/testing/random"
	"github.com/pemba-authz/pemba/schema"
)

// tally counts questions by the oracle's answer.
type tally struct {
	values    [Allowed + 1]int
	undecided int // answers that depend on their own negation
}

func (c *tally) total() int {
	n := 0
	for _, v := range c.values {
		n += v
	}
	return n
}

func (c *tally) share(v Value) float64 {
	return 100 * float64(c.values[v]) / float64(max(1, c.total()))
}

func (c *tally) String() string {
	return fmt.Sprintf("%d questions: %.1f %% allowed, %.1f %% denied, %.1f %% conditional, %.1f %% error; %d undecided",
		c.total(), c.share(Allowed), c.share(Denied), c.share(Conditional), c.share(Failed), c.undecided)
}

func TestOracle_WalkAgrees(t *testing.T) {
	var count tally
	worlds(t, 300, func(seed uint64) {
		kinds := random.Everything
		kinds.Dense = seed%3 == 0
		w := newWorld(t, seed, kinds)
		for range 4 {
			w.write(10 + w.rand.IntN(30))
			for range 4 {
				compareAll(w, &count)
			}
		}
	})
	t.Log(&count)
	for v, minimum := range map[Value]float64{Allowed: 15, Denied: 15, Conditional: 5, Failed: 3} {
		if count.share(v) < minimum || count.share(v) > 60 {
			t.Errorf("%.1f %% of the questions are %v", count.share(v), v)
		}
	}
}

// compareAll compares walk and oracle for one subject at a random revision.
func compareAll(w *world, count *tally) {
	rev := uint64(2 + w.rand.IntN(len(w.entries)-1))
	base := random.Question(w.rand, w.schema)
	table := w.solve(rev, &base)
	qs := questions(w.rand, table, base, 8)
	w.compareTogether(rev, qs)
	for _, q := range qs {
		got := ask(w.t, w.graph, w.store, rev, q)
		want := table[Atom{q.Object, q.Permission}]
		count.values[want.Value()]++
		if want.Low != want.High {
			count.undecided++
		}
		if why := disagreement(w.schema, table, &q, got); why != "" {
			c := testCase{w.schema, w.tuples[rev], q}
			w.t.Fatalf("seed %d, revision %d: %s\nreduced:\n%s", w.seed, rev, why, reduce(w.t, c))
		}
	}
}

// compareTogether checks that questions in a batch have the same answers and costs
// as single questions.
func (w *world) compareTogether(rev uint64, qs []graph.Question) {
	v, err := w.store.View(tenant, rev)
	if err != nil {
		w.t.Fatal(err)
	}
	w.graph.SetSearchMode(graph.SearchAlways) // so that repeated questions have equal costs
	defer w.graph.SetSearchMode(w.searchMode())
	resolved, errs := make([]graph.Resolved, len(qs)), make([]error, len(qs))
	w.graph.ResolveAll(v, qs, resolved, errs)
	rs := make([]*graph.Resolved, len(qs))
	for i := range rs {
		if errs[i] == nil && w.rand.IntN(8) > 0 {
			rs[i] = &resolved[i]
		}
	}
	answers, failed := make([]graph.Answer, len(qs)), make([]error, len(qs))
	w.graph.CheckAll(context.Background(), v, rs, answers, failed)
	for i := range qs {
		want, wantErr := graph.Answer{}, error(nil)
		if rs[i] != nil {
			want, wantErr = w.graph.Check(context.Background(), v, &qs[i])
		}
		if !reflect.DeepEqual(answers[i], want) || fmt.Sprint(failed[i]) != fmt.Sprint(wantErr) {
			w.t.Fatalf("seed %d, revision %d: %+v: %+v %v together, %+v %v alone", w.seed, rev, qs[i], answers[i], failed[i], want, wantErr)
		}
	}
}

// disagreement describes how the walk's answer contradicts the oracle, or returns
// "".
func disagreement(s *schema.Schema, table Table, q *graph.Question, got answer) string {
	want := table[Atom{q.Object, q.Permission}].Value()
	switch {
	case got.Value != want:
		return fmt.Sprintf("oracle: %v; walk: %v", want, got)
	case want == Conditional:
		return wrongMissing(s, q, got.Missing)
	}
	return ""
}

// wrongMissing checks the names in a conditional answer: at least one, and only
// caveat parameters that the question does not provide.
func wrongMissing(s *schema.Schema, q *graph.Question, missing []string) string {
	var known []string
	for _, c := range s.Caveats {
		for _, p := range c.Params {
			if _, given := q.Context[p.Name]; !given {
				known = append(known, p.Name)
			}
		}
	}
	if len(missing) == 0 {
		return "conditional on nothing"
	}
	for _, name := range missing {
		if !slices.Contains(known, name) {
			return fmt.Sprintf("conditional on %q, which is given or unknown", name)
		}
	}
	return ""
}
