package impact_test

import (
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// Deleting the safe tuples of a subject gives nobody any relation or permission, at any later time and in any context.
// The same holds after each write of a deletion that needs several.
func TestRaiseRisks_NobodyGainsOnRandomWorlds(t *testing.T) {
	counts := map[impact.Risk]int{}
	oracletest.ForEachSeed(t, 360, func(seed uint64) {
		w := oracletest.NewWorld(t, seed, random.Kinds{Negation: true, NegativeCycles: seed%4 == 0, Traits: seed%3 > 0, Dense: seed%2 == 0})
		rev := w.Write(60)
		stored := w.Tuples[rev]
		if len(stored) == 0 {
			return
		}
		subject := stored[w.Rand.IntN(len(stored))].Subject
		if subject.IsWildcard() {
			return
		}
		own := slices.DeleteFunc(slices.Clone(stored), func(tp tuple.Tuple) bool { return tp.Subject != subject })
		risks := make([]impact.Risk, len(own))
		q := &impact.Question{Old: w.Graph, New: w.Graph, Now: random.Begin}
		if seed%5 == 0 {
			q.Reads = 1 + w.Rand.IntN(20)
		}
		for isStable := false; !isStable; {
			var err error
			isStable, err = impact.RaiseRisks(t.Context(), oracletest.ViewOf(t, w.Store, rev), q, own, risks)
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		for _, risk := range risks {
			counts[risk]++
		}
		for i := range 6 {
			asked := graph.Question{Subjects: []tuple.Subject{subject}, Now: random.Time(w.Rand), Context: random.Context(w.Rand, w.Schema)}
			asked.Now = max(asked.Now, random.Begin)
			if i%2 == 1 {
				asked.Subjects[0] = random.Subject(w.Rand, w.Schema)
			}
			after := *w.Caveats
			after.Tuples = slices.DeleteFunc(slices.Clone(stored), func(tp tuple.Tuple) bool {
				j := slices.Index(own, tp)
				if i >= 4 {
					return j >= 0 && risks[j] == impact.RiskNone && w.Rand.IntN(2) == 0
				}
				return j >= 0 && risks[j].IsSafe()
			})
			before := w.Solve(rev, &asked)
			for atom, bounds := range oracle.Solve(&after, &asked) {
				if was, is := before[atom].Value(), bounds.Value(); oracletest.Rank[is] > oracletest.Rank[was] {
					t.Fatalf("seed %d: deleting tuples of %s takes %v for %s from %v to %v; tuples %v, risks %v",
						seed, subject, atom, asked.Subjects[0], was, is, own, risks)
				}
			}
		}
	})
	t.Logf("tuples by risk: %v", counts)
	for risk := impact.RiskNone; risk <= impact.RiskBan; risk++ {
		if want := oracletest.MinCases(5); counts[risk] < want {
			t.Errorf("%d tuples had the risk %d, want at least %d", counts[risk], risk, want)
		}
	}
}

// Wherever the budget cuts the search, no tuple of a deleted object counts as safer than after a complete search.
func TestRaiseObjectRisks_ALimitOnlyKeepsMore(t *testing.T) {
	oracletest.ForEachSeed(t, 360, func(seed uint64) {
		w := oracletest.NewWorld(t, seed, random.Kinds{Negation: true, NegativeCycles: seed%4 == 0, Dense: seed%2 == 0})
		rev := w.Write(80)
		stored := w.Tuples[rev]
		if len(stored) == 0 {
			return
		}
		object := stored[w.Rand.IntN(len(stored))].Object
		own := slices.DeleteFunc(slices.Clone(stored), func(tp tuple.Tuple) bool { return tp.Object != object && tp.Subject.Object() != object })
		risksWithin := func(reads int) []impact.Risk {
			risks := make([]impact.Risk, len(own))
			q := &impact.Question{Old: w.Graph, New: w.Graph, Now: random.Begin, Reads: reads}
			if _, err := impact.RaiseObjectRisks(t.Context(), oracletest.ViewOf(t, w.Store, rev), q, object, own, risks); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			return risks
		}
		complete := risksWithin(0)
		verify := func(reads int) {
			for i, risk := range risksWithin(reads) {
				if risk.IsSafe() && risk < complete[i] {
					t.Fatalf("seed %d: %s has the risk %d within %d reads and the size %d, want at least %d",
						seed, own[i], risk, reads, w.Graph.Thresholds().MaxImpactSize, complete[i])
				}
			}
		}
		for reads := 1; reads < 2000; reads *= 3 {
			verify(reads)
		}
		for size := 1; size < 100; size *= 3 {
			limitSize(w, size)
			verify(0)
		}
	})
}

// limitSize limits the memory of the impact analyses in w.
func limitSize(w *oracletest.World, size int) {
	thresholds := *w.Graph.Thresholds()
	thresholds.MaxImpactSize = size
	w.SetThresholds(thresholds)
}
