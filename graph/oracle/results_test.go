package oracle_test

import (
	"context"
	"math"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
)

// checkAt runs a check at revision rev, and returns the complete result.
func checkAt(t testing.TB, w *world, rev uint64, q graph.Query) (graph.Result, error) {
	t.Helper()
	v, err := w.Store.View(oracletest.Tenant, rev)
	if err != nil {
		t.Fatal(err)
	}
	return w.Graph.Check(context.Background(), v, &q)
}

func TestOracle_ResultHoldsForItsInterval(t *testing.T) {
	timed := 0
	oracletest.ForEachSeed(t, 150, func(seed uint64) {
		w := newWorld(t, seed, random.Everything)
		for _, a := range w.History(4) {
			first, err := checkAt(t, w, a.Rev, a.Query)
			if err != nil {
				continue
			}
			now := a.Query.Now
			if now < first.Since || now >= first.Until {
				t.Fatalf("seed %d: got an answer that holds from %d until %d, want one that holds at %d", seed, first.Since, first.Until, now)
			}
			for _, at := range []int64{first.Since, first.Until - 1, random.Time(w.Rand), random.Time(w.Rand)} {
				if at < first.Since || at >= first.Until || at == math.MinInt64 || at == math.MaxInt64-1 {
					continue
				}
				timed++
				a.Query.Now = at
				if got := oracletest.Check(t, w.Graph, w.Store, a.Rev, a.Query); got.Value != a.Result.Value {
					c := testCase{w.Schema, w.Tuples[a.Rev], a.Query}
					t.Fatalf("seed %d: got %v at %d, want %v as at %d (it holds from %d until %d)\n%s",
						seed, got, at, a.Result, now, first.Since, first.Until, c.scenario("?"))
				}
			}
		}
	})
	if timed < oracletest.MinCases(100) {
		t.Errorf("got %d answers that are bounded in time, want at least %d", timed, oracletest.MinCases(100))
	}
}

// Supplying a caveat parameter does not change a decision that did not depend on it. With all parameters
// supplied, no decision is conditional.
func TestOracle_ContextOnlyDecides(t *testing.T) {
	decided := 0
	oracletest.ForEachSeed(t, 150, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Negation: true, Traits: true})
		full := map[string]any{}
		for len(full) < parameters(w.Schema) {
			full = random.Context(w.Rand, w.Schema)
		}
		for _, a := range w.History(4) {
			q := a.Query
			q.Context = map[string]any{}
			for name, value := range full {
				q.Context[name] = value
			}
			for name, value := range a.Query.Context {
				q.Context[name] = value
			}
			got := oracletest.Check(t, w.Graph, w.Store, a.Rev, q)
			definite := a.Result.Value == oracle.Allowed || a.Result.Value == oracle.Denied
			if got.Value == oracle.Conditional || (definite && got.Value != a.Result.Value) {
				c := testCase{w.Schema, w.Tuples[a.Rev], q}
				t.Fatalf("seed %d: got %v with more context, want an answer that is consistent with %v\n%s", seed, got, a.Result, c.scenario("?"))
			}
			if a.Result.Value == oracle.Conditional {
				decided++
			}
		}
	})
	if decided < oracletest.MinCases(100) {
		t.Errorf("got %d conditional answers that were decided, want at least %d", decided, oracletest.MinCases(100))
	}
}

func parameters(s *schema.Schema) int {
	n := 0
	for _, c := range s.Caveats {
		n += len(c.Params)
	}
	return n
}

// With lower limits, a check either has the same result or fails.
func TestOracle_LimitsOnlyFail(t *testing.T) {
	failed := 0
	oracletest.ForEachSeed(t, 125, func(seed uint64) {
		kinds := random.Everything
		kinds.Dense = seed%2 == 0
		w := newWorld(t, seed, kinds)
		for _, a := range w.History(3) {
			q := a.Query
			q.Limits.Depth = 1 + w.Rand.IntN(4)
			if w.Rand.IntN(3) == 0 {
				q.Limits.Reads = 1 + w.Rand.IntN(20)
			}
			got := oracletest.Check(t, w.Graph, w.Store, a.Rev, q)
			if got.Value == oracle.Failed && a.Result.Value != oracle.Failed {
				failed++
			} else if got.Value != a.Result.Value {
				c := testCase{w.Schema, w.Tuples[a.Rev], q}
				t.Fatalf("seed %d: got %v within %+v, want %v or an error\n%s", seed, got, q.Limits, a.Result, c.scenario("?"))
			}
		}
	})
	if failed < oracletest.MinCases(100) {
		t.Errorf("got %d questions that met a limit, want at least %d", failed, oracletest.MinCases(100))
	}
}

// A cached result stays valid as long as IsUnchanged says so.
func TestOracle_IsUnchangedNoticesEveryChangedResult(t *testing.T) {
	changed := 0
	oracletest.ForEachSeed(t, 125, func(seed uint64) {
		w := newWorld(t, seed, random.Everything)
		as := w.History(3)
		for range 20 {
			changed += w.compareChange(as)
		}
	})
	if changed < oracletest.MinCases(100) {
		t.Errorf("got %d changed answers, want at least %d", changed, oracletest.MinCases(100))
	}
}

// compareChange writes a tuple and returns the number of results that the write changed.
func (w *world) compareChange(as []oracletest.RecordedCheck) int {
	changed, before := 0, uint64(len(w.Entries))
	rev := w.Write(1)
	for _, a := range as {
		a.Query.Contextual = nil
		old := oracletest.Check(w.T, w.Graph, w.Store, before, a.Query)
		now := oracletest.Check(w.T, w.Graph, w.Store, rev, a.Query)
		if old.Value == now.Value {
			continue
		}
		changed++
		if w.isUnchanged(rev, before, &a.Query) || w.isUnchanged(before, rev, &a.Query) {
			c := testCase{w.Schema, w.Tuples[rev], a.Query}
			w.T.Fatalf("seed %d: got %v after a change that IsUnchanged missed, want %v as before\n%s", w.Seed, now, old, c.scenario("?"))
		}
	}
	return changed
}

func (w *world) isUnchanged(rev, other uint64, q *graph.Query) bool {
	v, err := w.Store.View(oracletest.Tenant, rev)
	if err != nil {
		w.T.Fatal(err)
	}
	r, err := w.Graph.Resolve(context.Background(), v, q)
	if err != nil {
		w.T.Fatal(err)
	}
	if !r.IsStored() {
		return false // The checker bypasses the cache for such a query.
	}
	ok, _ := w.Graph.IsUnchanged(&v, other, graph.Subcheck{Program: r.Program, Object: r.Object}, r.Subjects(), 1<<20)
	return ok
}
