package oracle_test

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// coverage counts how the objects that are not denied have matched.
type coverage struct{ listed, through int }

// compare verifies the candidates for each permission and each set of its type's tuplesets.
func (n *coverage) compare(w *world) {
	rev := uint64(2 + w.Rand.IntN(len(w.Entries)-1))
	v, base := oracletest.ViewOf(w.T, w.Store, rev), random.Question(w.Rand, w.Schema)
	table := w.Solve(rev, &base)
	for _, d := range w.Schema.Definitions {
		for _, through := range columnSets(d) {
			for _, rel := range d.Relations {
				q := base
				q.Object.Type, q.Permission = d.Name, rel.Name
				c := testCase{w.Schema, w.Tuples[rev], q}
				found := map[graph.Candidate]bool{}
				candidates, _, err := w.Graph.ListCandidates(w.T.Context(), v, &graph.ObjectsQuestion{
					Type: d.Name, Permission: rel.Name, Subjects: q.Subjects, Context: q.Context, Contextual: q.Contextual, Now: q.Now,
				}, through, math.MaxInt)
				for _, c := range candidates.All {
					if found[c] || c.Relation != "" && !slices.Contains(through, c.Relation) {
						w.T.Fatalf("seed %d: got the candidate %v, want each one once and only through %v", w.Seed, c, through)
					}
					found[c] = true
				}
				if err != nil {
					w.T.Fatalf("seed %d: %v", w.Seed, err)
				}
				for _, o := range c.names(d.Name) {
					q.Object = o
					switch value := table[oracle.Atom{o, rel.Name}].Value(); {
					case value == oracle.Denied:
					case found[graph.Candidate{Subject: tuple.Subject{Type: o.Type, ID: o.ID}}]:
						n.listed++
					case slices.ContainsFunc(c.tuples, func(t tuple.Tuple) bool {
						return t.Object == o && found[graph.Candidate{Relation: t.Relation, Subject: t.Subject}]
					}):
						n.through++
					case value != oracle.Failed || !c.isUndecided(w.Graph, v, q):
						c.question = q
						w.T.Fatalf("seed %d, through %v: got %v, want a candidate for %s, which is %v\n%s", w.Seed, through, found, o, value, c.scenario("?"))
					}
				}
			}
		}
	}
}

// columnSets returns every set of the relations of d that arrows use, and all relations.
func columnSets(d *schema.Definition) [][]string {
	tuplesets := map[string]bool{}
	var visit func(e schema.Expr)
	visit = func(e schema.Expr) {
		if arrow, ok := e.(*schema.Arrow); ok {
			tuplesets[arrow.Tupleset] = true
		}
		for _, child := range schema.Children(e) {
			visit(child)
		}
	}
	for _, r := range d.Relations {
		visit(r.Rewrite)
	}
	sets, all := [][]string{nil}, []string{}
	for _, r := range d.Relations {
		if !r.IsPermission() {
			all = append(all, r.Name)
		}
		if tuplesets[r.Name] {
			for _, set := range sets {
				sets = append(sets, append(slices.Clone(set), r.Name))
			}
		}
	}
	return append(sets, all)
}

func TestOracle_CandidatesCoverWhatIsNotDenied(t *testing.T) {
	var n coverage
	oracletest.ForEachSeed(t, 200, func(seed uint64) {
		var w *world
		if seed%4 == 0 {
			w = newWorldOf(t, seed, parse(t, wildcards(rand.New(rand.NewPCG(seed, 1)))))
		} else {
			kinds := random.Everything
			kinds.Dense = seed%2 == 0
			w = newWorld(t, seed, kinds)
		}
		for range 3 {
			w.Write(20 + w.Rand.IntN(60))
			n.compare(w)
		}
	})
	t.Logf("%+v", n)
	if n.listed < oracletest.MinCases(1000) || n.through < oracletest.MinCases(200) {
		t.Errorf("got the cases %+v, want at least %d and %d", n, oracletest.MinCases(1000), oracletest.MinCases(200))
	}
}
