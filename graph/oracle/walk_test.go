package oracle_test

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
)

// tally counts checks by the oracle's decision.
type tally struct {
	values    [oracle.Allowed + 1]int
	undecided int // results that depend on their own negation
}

func (t *tally) total() int {
	n := 0
	for _, v := range t.values {
		n += v
	}
	return n
}

func (t *tally) share(v oracle.Value) float64 {
	return 100 * float64(t.values[v]) / float64(max(1, t.total()))
}

func (t *tally) String() string {
	return fmt.Sprintf("%d questions: %.1f %% allowed, %.1f %% denied, %.1f %% conditional, %.1f %% error; %d undecided",
		t.total(), t.share(oracle.Allowed), t.share(oracle.Denied), t.share(oracle.Conditional), t.share(oracle.Failed), t.undecided)
}

func TestOracle_WalkAgrees(t *testing.T) {
	var count tally
	oracletest.ForEachSeed(t, 300, func(seed uint64) {
		kinds := random.Everything
		kinds.Dense = seed%3 == 0
		w := newWorld(t, seed, kinds)
		for range 4 {
			w.Write(10 + w.Rand.IntN(30))
			for range 4 {
				compareAll(w, &count)
			}
		}
	})
	t.Log(&count)
	for v, minimum := range map[oracle.Value]float64{oracle.Allowed: 15, oracle.Denied: 15, oracle.Conditional: 5, oracle.Failed: 3} {
		if count.share(v) < minimum || count.share(v) > 60 {
			t.Errorf("got %v for %.1f %% of the questions, want between %.1f and 60 %%", v, count.share(v), minimum)
		}
	}
}

// compareAll compares walk and oracle for one subject at a random revision.
func compareAll(w *world, count *tally) {
	rev := uint64(2 + w.Rand.IntN(len(w.Entries)-1))
	base := random.Query(w.Rand, w.Schema)
	table := w.Solve(rev, &base)
	qs := oracletest.Queries(w.Rand, table, base, 8)
	w.compareTogether(rev, qs)
	for _, q := range qs {
		got := oracletest.Check(w.T, w.Graph, w.Store, rev, q)
		want := table[oracle.Atom{q.Object, q.Permission}]
		count.values[want.Value()]++
		if want.Low != want.High {
			count.undecided++
		}
		if why := disagreement(w.Schema, table, &q, got); why != "" {
			c := testCase{w.Schema, w.Tuples[rev], q}
			w.T.Fatalf("seed %d, revision %d: %s\nreduced:\n%s", w.Seed, rev, why, reduce(w.T, c))
		}
	}
}

// compareTogether checks that queries in a batch have the same results as single queries.
func (w *world) compareTogether(rev uint64, qs []graph.Query) {
	v, err := w.Store.View(oracletest.Tenant, rev)
	if err != nil {
		w.T.Fatal(err)
	}
	w.Graph.SetSearchMode(graph.SearchAlways) // so that repeated queries take the same course
	defer w.Graph.SetSearchMode(w.SearchMode())
	resolved, errs := make([]graph.Resolved, len(qs)), make([]error, len(qs))
	w.Graph.ResolveAll(context.Background(), v, qs, resolved, errs)
	var b graph.Batch
	defer b.Reset()
	for i := range qs {
		if errs[i] != nil || w.Rand.IntN(8) == 0 {
			continue
		}
		var got graph.Result
		err := b.Check(context.Background(), w.Graph, &v, &resolved[i], nil, &got)
		want, wantErr := w.Graph.Check(context.Background(), v, &qs[i])
		if got.Decision != want.Decision || !reflect.DeepEqual(got.Missing, want.Missing) || fmt.Sprint(err) != fmt.Sprint(wantErr) {
			w.T.Fatalf("seed %d, revision %d: %+v: %+v %v together, %+v %v alone", w.Seed, rev, qs[i], got, err, want, wantErr)
		}
	}
}

// disagreement describes how the walk's result contradicts the oracle, or returns
// "".
func disagreement(s *schema.Schema, table oracle.Table, q *graph.Query, got oracletest.Result) string {
	want := table[oracle.Atom{q.Object, q.Permission}].Value()
	switch {
	case got.Value != want:
		return fmt.Sprintf("oracle: %v; walk: %v", want, got)
	case want == oracle.Conditional:
		return wrongMissing(s, q, got.Missing)
	}
	return ""
}

// wrongMissing verifies the missing parameters of a conditional result. There must be at least one, and each
// must be a caveat parameter that the query does not supply.
func wrongMissing(s *schema.Schema, q *graph.Query, missing []string) string {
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
