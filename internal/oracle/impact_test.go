package oracle

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/impact"
	"github.com/pemba-authz/pemba/internal/testing/random"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// TestImpact_AgreesWithTheOracle compares the gains and losses of random schema changes with all answers
// before and after, also for tuples that only one of the schemas allows.
func TestImpact_AgreesWithTheOracle(t *testing.T) {
	gained, lost, wildcards := 0, 0, 0
	worlds(t, 200, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Negation: true, Traits: seed%2 == 0, NegativeCycles: seed%5 == 0})
		r := rand.New(rand.NewPCG(seed, 1))
		next := mutant(r, w.schema)
		tuples := distinct(append(random.Tuples(r, w.schema, 25, true), random.Tuples(r, next, 10, true)...))
		write := store.Command{Kind: store.KindWrite, Tenant: tenant, Time: random.Begin}
		for _, tp := range tuples {
			write.Updates = append(write.Updates, store.Update{Op: store.OpTouch, Tuple: tp})
		}
		v := viewOf(t, w.store, w.apply(write))
		compiled, err := graph.Compile(next, w.store.Symbols().Clone())
		if err != nil {
			t.Fatal(err)
		}
		// Names that the store learns later have the numbers of new names in the copy.
		other, _ := tuple.ParseTuple("later:a#later@later:b")
		w.apply(store.Command{Kind: store.KindWrite, Tenant: tenant, Time: random.Begin, Updates: []store.Update{{Op: store.OpTouch, Tuple: other}}})
		changes, err := schema.Diff(t.Context().Err, w.schema, next)
		if err != nil {
			t.Fatal(err)
		}
		got, err := impact.Compare(t.Context(), v, &impact.Question{
			Old: w.graph, New: compiled, Changes: changes, Now: random.Begin, Scheduler: noScheduler{}, Time: time.Hour, Examples: 10_000,
		})
		if err != nil {
			t.Fatal(err)
		}
		if why := wrongImpact(t, [2]*schema.Schema{w.schema, next}, tuples, got); why != "" {
			t.Fatalf("seed %d: %s\nold:\n%s\nnew:\n%s\ntuples: %v\nimpact:\n%s", seed, why, schema.Print(w.schema), schema.Print(next), tuples, impact.Text(got))
		}
		for _, p := range got {
			gained, lost = gained+p.Gained.Count, lost+p.Lost.Count
			for _, a := range append(p.Gained.Sample, p.Lost.Sample...) {
				if a.Subject.IsWildcard() {
					wildcards++
				}
			}
		}
	})
	t.Logf("%d gained, %d lost, %d wildcards", gained, lost, wildcards)
	if gained < 80 || lost < 80 || wildcards < 20 {
		t.Errorf("only %d gained, %d lost, %d wildcards", gained, lost, wildcards)
	}
}

type noScheduler struct{}

func (noScheduler) Pause(ctx context.Context) error   { return ctx.Err() }
func (noScheduler) Acquire(ctx context.Context) error { return ctx.Err() }

// accessKey is a question about a plain subject.
type accessKey struct {
	object     tuple.Object
	permission string
	subject    tuple.Object
}

// wrongImpact describes how an impact contradicts the answers under both schemas, or returns "".
func wrongImpact(t *testing.T, schemas [2]*schema.Schema, tuples []tuple.Tuple, got []impact.Permission) string {
	t.Helper()
	objects := map[string][]tuple.Object{} // by type
	for o := range named(&graph.Question{}, tuples) {
		if o.ID != tuple.Wildcard && o.Type != "" {
			objects[o.Type] = append(objects[o.Type], o)
		}
	}
	claimed := map[accessKey]int{} // +1 = gained, -1 = lost
	for _, p := range got {
		if n := len(objects[p.Type]); p.Objects != n || p.Compared != n {
			return fmt.Sprintf("%d of %d objects of type %s compared, there are %d", p.Compared, p.Objects, p.Type, n)
		}
		if p.Gained.Count != len(p.Gained.Sample) || p.Lost.Count != len(p.Lost.Sample) {
			return "wrong counts"
		}
		for _, a := range p.Gained.Sample {
			claimed[accessKey{a.Object, p.Name, a.Subject.Object()}] = 1
		}
		for _, a := range p.Lost.Sample {
			claimed[accessKey{a.Object, p.Name, a.Subject.Object()}] = -1
		}
	}
	isRight := map[accessKey]bool{}
	for k, change := range changedAnswers(t, schemas, tuples, objects) {
		all := k
		all.subject.ID = tuple.Wildcard
		name := k
		if k.subject.ID == unknown {
			name = all
		}
		results, isNamed := claimed[name]
		if results != change && (isNamed || change == 0 || claimed[all] != change) {
			return fmt.Sprintf("%v changes by %d, but the impact says %d, and %d for the wildcard", k, change, results, claimed[all])
		}
		isRight[name] = true
	}
	for k := range claimed {
		if !isRight[k] {
			return fmt.Sprintf("%v is in the impact, but was not compared", k)
		}
	}
	return ""
}

const unknown = "nobody-has-heard-of"

// changedAnswers returns for each question whether the answer rises, 1, or falls, -1.
func changedAnswers(t *testing.T, schemas [2]*schema.Schema, tuples []tuple.Tuple, objects map[string][]tuple.Object) map[accessKey]int {
	t.Helper()
	out := map[accessKey]int{}
	types := map[string]bool{}
	var worlds [2]*World
	for side, s := range schemas {
		var err error
		if worlds[side], err = NewWorld(s, tuples); err != nil {
			t.Fatal(err)
		}
		for _, d := range s.Definitions {
			types[d.Name] = true
		}
	}
	for typ := range types {
		for _, s := range append([]tuple.Object{{Type: typ, ID: unknown}}, objects[typ]...) {
			for side, w := range worlds {
				q := graph.Question{Object: s, Subjects: []tuple.Subject{{Type: typ, ID: s.ID}}, Now: random.Begin}
				for a, b := range Solve(w, &q) {
					if a.Object.ID == unknown || a.Object.ID == tuple.Wildcard || !isCompared(schemas, a) {
						continue
					}
					out[accessKey{a.Object, a.Relation, s}] += rank[b.Value()] * (2*side - 1)
				}
			}
		}
	}
	for k, change := range out {
		out[k] = min(max(change, -1), 1)
	}
	return out
}

// isCompared reports whether an impact includes a relation or permission that changes.
func isCompared(schemas [2]*schema.Schema, a Atom) bool {
	for _, s := range schemas {
		if d := s.Definition(a.Object.Type); d != nil {
			for _, name := range d.Permissions() {
				if name == a.Relation {
					return true
				}
			}
		}
	}
	return false
}
