package oracle

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/internal/testing/random"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// budgets are the reads of a comparison. All but the first cut some of them short.
var budgets = []int{0, 1, 40, 150, 400, 1500}

// TestImpact_OfSchemasAgreesWithTheOracle compares the gains and losses of random schema changes with all
// answers before and after, also for tuples that only one of the schemas allows.
func TestImpact_OfSchemasAgreesWithTheOracle(t *testing.T) {
	var seen impactStats
	worlds(t, 200, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Negation: true, Traits: seed%2 == 0, NegativeCycles: seed%5 == 0, Dense: seed%3 == 0})
		r := rand.New(rand.NewPCG(seed, 1))
		next := mutant(r, w.schema)
		tuples := distinct(append(random.Tuples(r, w.schema, 25, true), random.Tuples(r, next, 10, true)...))
		v := w.touchAll(tuples)
		compiled, err := graph.Compile(next, w.store.Symbols().Clone())
		if err != nil {
			t.Fatal(err)
		}
		// Names that the store learns later have the numbers of new names in the copy.
		other, _ := tuple.ParseTuple("later:a#later@later:b")
		w.touchAll([]tuple.Tuple{other})
		changes, err := schema.Diff(t.Context().Err, w.schema, next)
		if err != nil {
			t.Fatal(err)
		}
		q := impact.Question{Old: w.graph, New: compiled, Changes: changes, Now: random.Time(r)}
		seen.verify(t, seed, v, q, newTruth(t, r, [2]*schema.Schema{w.schema, next}, [2][]tuple.Tuple{tuples, tuples}, q.Now))
	})
	seen.require(t)
}

// TestImpact_OfWritesAgreesWithTheOracle does the same for tuples that are added, replaced and deleted.
func TestImpact_OfWritesAgreesWithTheOracle(t *testing.T) {
	var seen impactStats
	worlds(t, 250, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Negation: true, Traits: seed%2 == 0, NegativeCycles: seed%5 == 0, Dense: seed%3 == 0})
		r := rand.New(rand.NewPCG(seed, 1))
		tuples := random.Tuples(r, w.schema, 10+r.IntN(40), true)
		changes := graph.Writes(distinct(random.Tuples(r, w.schema, r.IntN(7), false))...)
		for _, i := range r.Perm(len(tuples))[:min(len(tuples), r.IntN(3))] {
			if key := tuples[i].Key(); !hasOverride(changes, key) {
				changes = append(changes, graph.Hide(key))
			}
		}
		q := impact.Question{Old: w.graph, New: w.graph, Tuples: changes, Now: random.Time(r)}
		seen.verify(t, seed, w.touchAll(tuples), q, newTruth(t, r, [2]*schema.Schema{w.schema, w.schema}, [2][]tuple.Tuple{tuples, changed(tuples, q.Tuples)}, q.Now))
	})
	seen.require(t)
}

func (w *world) touchAll(tuples []tuple.Tuple) store.View {
	write := store.Command{Kind: store.KindWrite, Tenant: tenant, Time: random.Begin}
	for _, t := range tuples {
		write.Updates = append(write.Updates, store.Update{Op: store.OpTouch, Tuple: t})
	}
	if len(tuples) == 0 {
		return viewOf(w.t, w.store, 0)
	}
	return viewOf(w.t, w.store, w.apply(write))
}

// changed returns the tuples after some changes.
func changed(tuples []tuple.Tuple, changes []graph.Override) []tuple.Tuple {
	var after []tuple.Tuple
	for _, c := range changes {
		if c.Effect == graph.EffectWrite {
			after = append(after, c.Tuple)
		}
	}
	for _, t := range distinct(slices.Clone(tuples)) {
		if !hasOverride(changes, t.Key()) {
			after = append(after, t)
		}
	}
	return after
}

func hasOverride(overrides []graph.Override, key tuple.Key) bool {
	return slices.ContainsFunc(overrides, func(o graph.Override) bool { return o.Key() == key })
}

// impactStats shows that the worlds have something to find.
type impactStats struct{ gained, lost, uncertain, wildcards, unchanged, cut int }

func (s *impactStats) verify(t *testing.T, seed uint64, v store.View, q impact.Question, want *truth) {
	t.Helper()
	for _, q.Reads = range budgets {
		q.Examples = 10_000
		got, err := impact.Compare(t.Context(), v, &q)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		why := want.contradiction(got, impact.Member{}, func(accessKey) bool { return false })
		if q.Reads == 0 && !got.IsComplete() {
			why = "the comparison is incomplete without a limit"
		}
		if why != "" {
			t.Fatalf("seed %d, %d reads: %s\nold:\n%s\nnew:\n%s\ntuples: %v\nchanges: %v\nimpact:\n%s", seed, q.Reads, why,
				schema.Print(want.worlds[0].Schema), schema.Print(want.worlds[1].Schema), want.worlds[0].Tuples, q.Tuples, got)
		}
		for _, p := range got.Permissions {
			switch {
			case !p.IsComplete:
				s.cut++
			case q.Reads > 0:
			case p.IsUnchanged():
				s.unchanged++
			case p.Gained.HasWildcard || p.Lost.HasWildcard:
				s.wildcards++
			default:
				s.gained, s.lost, s.uncertain = s.gained+p.Gained.Count, s.lost+p.Lost.Count, s.uncertain+p.Uncertain.Count
			}
		}
	}
}

func (s *impactStats) require(t *testing.T) {
	t.Helper()
	t.Logf("%+v", *s)
	if min(s.gained, s.lost, s.unchanged, s.cut) < minCases(30) || min(s.uncertain, s.wildcards) < minCases(5) {
		t.Errorf("too few cases: %+v", *s)
	}
}

// accessKey is a question.
type accessKey struct {
	object     tuple.Object
	permission string
	subject    tuple.Subject
}

const unknown = "nobody-has-heard-of"

// truth has the oracle's answers before and after a change, where one of them is not "denied".
type truth struct {
	worlds  [2]*World
	answers map[accessKey][2]Value // without context
	differs map[accessKey]bool     // in some context
}

func newTruth(t testing.TB, r *rand.Rand, schemas [2]*schema.Schema, tuples [2][]tuple.Tuple, now int64, usersets ...tuple.Subject) *truth {
	t.Helper()
	out := &truth{differs: map[accessKey]bool{}}
	subjects, objects := map[tuple.Subject]bool{}, named(&graph.Question{}, slices.Concat(tuples[0], tuples[1]))
	for side, s := range schemas {
		var err error
		if out.worlds[side], err = NewWorld(s, tuples[side]); err != nil {
			t.Fatal(err)
		}
		for _, d := range s.Definitions {
			subjects[tuple.Subject{Type: d.Name, ID: unknown}] = true
		}
	}
	for o := range objects {
		if o.ID != tuple.Wildcard && o.Type != "" {
			subjects[tuple.Subject{Type: o.Type, ID: o.ID}] = true
		}
	}
	for _, s := range usersets {
		subjects[s] = true
	}
	solve := func(context map[string]any) map[accessKey][2]Value {
		all := map[accessKey][2]Value{}
		for s := range subjects {
			for side, w := range out.worlds {
				if w.Schema.Definition(s.Type) == nil {
					continue
				}
				for a, b := range Solve(w, &graph.Question{Object: s.Object(), Subjects: []tuple.Subject{s}, Context: context, Now: now}) {
					if k := (accessKey{a.Object, a.Relation, s}); a.Object.ID != unknown && a.Object.ID != tuple.Wildcard && b.Value() != Denied {
						values := all[k]
						values[side] = b.Value()
						all[k] = values
					}
				}
			}
		}
		return all
	}
	out.answers = solve(nil)
	if len(schemas[0].Caveats) > 0 {
		for k, values := range solve(random.Context(r, schemas[0])) {
			// A context with wrong types makes caveats fail that are decided without it.
			out.differs[k] = values[0] != values[1] && values[0] != Failed && values[1] != Failed
		}
	}
	return out
}

func (w *truth) direction(k accessKey) int {
	return cmp.Compare(rank[w.answers[k][1]], rank[w.answers[k][0]])
}

// contradiction describes how an impact is wrong, or returns "". also is compared although it may be no
// permission.
func (w *truth) contradiction(got *impact.Result, also impact.Member, isLeftOut func(accessKey) bool) string {
	claimed, isCut := map[accessKey]int{}, map[impact.Member]bool{}
	for _, p := range got.Permissions {
		isCut[p.Member] = !p.IsComplete
		for i, all := range []impact.Accesses{p.Lost, p.Uncertain, p.Gained} {
			objects, subjects := map[tuple.Object]bool{}, map[tuple.Subject]bool{}
			for _, a := range all.Sample {
				k := accessKey{a.Object, p.Name, a.Subject}
				if a.Subject.IsWildcard() {
					k.subject.ID = unknown
				}
				if _, isTwice := claimed[k]; isTwice || isLeftOut(k) || w.direction(k) != i-1 || i == 1 && rank[w.answers[k][0]] != rank[Conditional] {
					return fmt.Sprintf("%v is in the impact with the direction %d, but has the answers %v", k, i-1, w.answers[k])
				}
				claimed[k], objects[a.Object], subjects[a.Subject] = i-1, true, true
			}
			switch {
			case !p.IsComplete && all.Count+all.Objects+all.Subjects > 0:
				return fmt.Sprintf("%v is incomplete, but has a number", p.Member)
			case p.IsComplete && len(all.Sample) < all.Count && len(all.Sample) == remedyExamples:
				isCut[p.Member] = true // the others are not known
			case p.IsComplete && (all.Count != len(all.Sample) || all.Objects != len(objects) || !all.HasWildcard && all.Subjects != len(subjects)):
				return fmt.Sprintf("%v has wrong counts: %+v", p.Member, all)
			}
		}
	}
	for k := range w.answers {
		m := impact.Member{Type: k.object.Type, Name: k.permission}
		if w.direction(k) == 0 && !w.differs[k] || isCut[m] || isLeftOut(k) || m != also && !w.isCompared(m) {
			continue
		}
		others := k
		others.subject.ID = unknown
		if _, isNamed := claimed[k]; !isNamed {
			if direction, ok := claimed[others]; !ok || direction != w.direction(k) || k.subject.Relation != "" {
				return fmt.Sprintf("%v has the answers %v, but is not in the impact", k, w.answers[k])
			}
		}
	}
	return ""
}

// remedyExamples is the length of the samples of a remedy.
const remedyExamples = 20

// isCompared reports whether an impact includes a relation or permission that changes.
func (w *truth) isCompared(m impact.Member) bool {
	if !isUsed(w.worlds[0].Schema, m) && !isUsed(w.worlds[1].Schema, m) {
		return true
	}
	for _, side := range w.worlds {
		if d := side.Schema.Definition(m.Type); d != nil && d.Relation(m.Name) != nil {
			if d.Relation(m.Name).Rewrite != nil || slices.Contains(d.Permissions(), m.Name) {
				return true
			}
		}
	}
	return false
}

// isUsed reports whether another relation or permission names m.
func isUsed(s *schema.Schema, m impact.Member) bool {
	for _, d := range s.Definitions {
		for _, r := range d.Relations {
			var names []impact.Member
			for _, t := range r.Types {
				names = append(names, impact.Member{Type: t.Type, Name: t.Relation})
			}
			for todo := []schema.Expr{r.Rewrite}; len(todo) > 0 && r.Rewrite != nil; todo = append(todo[1:], schema.Children(todo[0])...) {
				switch e := todo[0].(type) {
				case *schema.Ref:
					names = append(names, impact.Member{Type: d.Name, Name: e.Name})
				case *schema.Arrow:
					names = append(names, impact.Member{Type: d.Name, Name: e.Tupleset})
					for _, t := range d.Relation(e.Tupleset).Types {
						names = append(names, impact.Member{Type: t.Type, Name: e.Target})
					}
				}
			}
			if (impact.Member{Type: d.Name, Name: r.Name}) != m && slices.Contains(names, m) {
				return true
			}
		}
	}
	return false
}
