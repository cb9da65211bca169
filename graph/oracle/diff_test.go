package oracle_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// kind names a relation or permission of a type, or the type itself if relation is empty.
type kind struct{ typ, relation string }

// claim is what Diff claims about a relation or permission.
type claim struct{ gain, lose, named bool }

// claims collects the claims about everything that both schemas have.
func claims(old, new *schema.Schema, changes []schema.Change) map[kind]claim {
	out := map[kind]claim{}
	for _, c := range changes {
		if !c.KeepsAccess {
			continue
		}
		out[kind{c.Type, c.Name}] = claim{named: true}
		for _, e := range c.Effects {
			out[kind{e.Type, e.Name}] = claim{named: true}
		}
	}
	for _, e := range schema.Summarize(old, new, changes) {
		out[kind{e.Type, e.Name}] = claim{gain: e.Kind != schema.Narrowed, lose: e.Kind != schema.Widened, named: true}
	}
	return out
}

// broken describes how an old and a new value contradict the claim, or returns "" if they do not.
func (c claim) broken(old, new oracle.Value) string {
	switch {
	case !c.named && old != new:
		return "it is not named"
	case !c.gain && oracletest.Rank[new] > oracletest.Rank[old]:
		return "nobody should gain it"
	case !c.lose && oracletest.Rank[new] < oracletest.Rank[old]:
		return "nobody should lose it"
	}
	return ""
}

// The claims of Diff hold for random pairs of schemas on random tuples, including tuples that only one of the
// schemas allows. "pemba schema write" relies on these claims.
func TestDiff_ClaimsHold(t *testing.T) { testClaims(t, 600, 200, oracletest.Mutant) }

func TestDiff_ClaimsHoldForCaveatsSubjectTypesAndRenames(t *testing.T) {
	testClaims(t, 960, 50, func(r *rand.Rand, s *schema.Schema) *schema.Schema {
		if r.IntN(3) == 0 {
			s = oracletest.Mutant(r, s)
		}
		return editedText(r, s)
	})
}

// Diff must not miss a change inside a helper permission that only one of the schemas has.
func TestDiff_ClaimsHoldForHelpersInPlaceOfChains(t *testing.T) {
	testClaims(t, 360, 40, func(r *rand.Rand, s *schema.Schema) *schema.Schema {
		withHelpers := harness.Must(schema.Parse(harness.Must(schema.Desugar(schema.Print(s)))))
		return oracletest.Mutant(r, withHelpers)
	})
}

// testClaims compares random schemas with their mutants. Each kind of claim must be tested on at least
// minCases checks whose results differ.
func testClaims(t *testing.T, pairs, minCases int, mutant func(*rand.Rand, *schema.Schema) *schema.Schema) {
	count := map[string]int{}
	oracletest.ForEachSeed(t, pairs, func(seed uint64) {
		r := rand.New(rand.NewPCG(seed, 1))
		kinds := random.Everything
		kinds.Dense = seed%4 == 0
		kinds.NegativeCycles = seed%2 == 0
		old := random.Schema(r, kinds)
		new := mutant(r, old)
		if r.IntN(2) == 0 {
			old, new = new, old
		}
		changes, err := schema.Diff(t.Context().Err, old, new)
		if err != nil {
			t.Fatal(err)
		}
		all := claims(old, new, changes)
		for range 3 {
			tuples := oracletest.Distinct(append(random.Tuples(r, old, 20, true), random.Tuples(r, new, 20, true)...))
			for range 3 {
				q := random.Query(r, old)
				if !defines(new, &q) {
					continue
				}
				for a, v := range resultsOf(t, old, new, tuples, &q) {
					s := all[kind{a.Object.Type, a.Relation}]
					if why := s.broken(v[0], v[1]); why != "" {
						t.Fatalf("seed %d: %s#%s is %v before and %v after, but %s\nold:\n%s\nnew:\n%s\ntuples: %v\nquestion: %+v\nchanges: %v", seed,
							a.Object, a.Relation, v[0], v[1], why, schema.Print(old), schema.Print(new), tuples, q, changes)
					}
					count[fmt.Sprintf("%+v differs=%v", s, v[0] != v[1])]++
				}
			}
		}
	})
	t.Log(count)
	for _, s := range []claim{{gain: true, named: true}, {lose: true, named: true}, {gain: true, lose: true, named: true}} {
		if key := fmt.Sprintf("%+v differs=true", s); count[key] < oracletest.MinCases(minCases) {
			t.Errorf("got %d answers with %s, want at least %d", count[key], key, oracletest.MinCases(minCases))
		}
	}
}

// resultsOf evaluates q under both schemas, and returns the old and new value of each atom that they share.
func resultsOf(t *testing.T, old, new *schema.Schema, tuples []tuple.Tuple, q *graph.Query) map[oracle.Atom][2]oracle.Value {
	t.Helper()
	var tables [2]oracle.Table
	for i, s := range []*schema.Schema{old, new} {
		w, err := oracle.NewWorld(s, tuples)
		if err != nil {
			t.Fatal(err)
		}
		tables[i] = oracle.Solve(w, q)
	}
	out := map[oracle.Atom][2]oracle.Value{}
	for a, b := range tables[0] {
		if n, both := tables[1][a]; both {
			out[a] = [2]oracle.Value{b.Value(), n.Value()}
		}
	}
	return out
}

// defines reports whether s defines everything that q names.
func defines(s *schema.Schema, q *graph.Query) bool {
	names := map[kind]bool{}
	for _, d := range s.Definitions {
		names[kind{d.Name, ""}] = true
		for _, r := range d.Relations {
			names[kind{d.Name, r.Name}] = true
		}
	}
	for _, sub := range q.Subjects {
		if !names[kind{sub.Type, sub.Relation}] {
			return false
		}
	}
	return names[kind{q.Object.Type, ""}]
}
