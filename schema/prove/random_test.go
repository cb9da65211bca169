package prove

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// A proofTester compares the prover with the oracle on one schema.
type proofTester struct {
	*rand.Rand
	settings settings
	schema   *schema.Schema
	// world has the schema with a permission for each invariant so far. Its caveats return their argument.
	world *oracle.World
	// single lists the relations that all invariants assume to be single.
	single []schema.RelationName
	// proofs lists the invariants that were proved.
	proofs []proof
	counts map[string]int
}

type proof struct {
	invariant  *schema.Invariant
	permission string
	verdict    Verdict
}

var switchCaveat = func() *schema.CompiledCaveat {
	c, err := schema.CompileCaveat(&schema.Caveat{Name: "on", Params: []schema.Param{{Name: "on", Type: schema.ParamType{Name: "bool"}}}, Body: "on"})
	if err != nil {
		panic(err)
	}
	return c
}()

func newProofTester(r *rand.Rand, s *schema.Schema, set settings, counts map[string]int) *proofTester {
	extended := &schema.Schema{Uses: s.Uses}
	for _, d := range s.Definitions {
		extended.Definitions = append(extended.Definitions, &schema.Definition{Name: d.Name, Relations: slices.Clone(d.Relations)})
	}
	world := &oracle.World{Schema: extended, Caveats: map[string]*schema.CompiledCaveat{}}
	for _, c := range s.Caveats {
		world.Caveats[c.Name] = switchCaveat
	}
	return &proofTester{Rand: r, settings: set, schema: s, world: world, counts: counts}
}

func (pt *proofTester) solve(tuples []tuple.Tuple, subject tuple.Object, object tuple.Object) oracle.Table {
	pt.world.Tuples = tuples
	return oracle.SolveFor(pt.world, tuple.Subject{Type: subject.Type, ID: subject.ID}, object, random.Begin)
}

// prove runs the prover with the oracle as its evaluator, and verifies a counterexample.
func (pt *proofTester) prove(invariant *schema.Invariant) (Result, error) {
	d := pt.world.Schema.Definition(invariant.Type)
	permission := fmt.Sprint("invariant", len(d.Relations))
	d.Relations = append(d.Relations, &schema.Relation{Name: permission, Rewrite: invariant.Expr})
	confirm := func(c *Counterexample) (bool, error) {
		table := pt.solve(withContexts(c.Tuples), c.Subject, c.Object)
		return table[oracle.Atom{Object: c.Object, Relation: permission}].Value() == oracle.Allowed, nil
	}
	result, err := pt.settings.prove(pace.Never, pt.schema, invariant, confirm)
	if err == nil && result.Verdict == Violated {
		err = pt.verify(invariant, result.Counterexample, confirm)
	}
	if result.Verdict.IsProved() {
		pt.proofs = append(pt.proofs, proof{invariant, permission, result.Verdict})
	} else {
		d.Relations = d.Relations[:len(d.Relations)-1]
	}
	return result, err
}

// verify checks that c is confirmed, respects the "for" of the invariant and has no needless tuple.
func (pt *proofTester) verify(invariant *schema.Invariant, c *Counterexample, confirm Confirm) error {
	if isConfirmed, _ := confirm(c); !isConfirmed || !pt.isCovered(invariant, withContexts(c.Tuples), c.Subject) {
		return fmt.Errorf("got the wrong counterexample %v", c)
	}
	for i := range c.Tuples {
		smaller := &Counterexample{c.Object, c.Subject, slices.Delete(slices.Clone(c.Tuples), i, i+1)}
		if isConfirmed, _ := confirm(smaller); isConfirmed {
			return fmt.Errorf("got the counterexample %v, which does not need %v", c, c.Tuples[i])
		}
	}
	return nil
}

func withContexts(tuples []Tuple) (out []tuple.Tuple) {
	for _, t := range tuples {
		if t.Caveat != "" {
			t.Context = fmt.Sprintf(`{"on":%t}`, !t.IsCaveatFalse)
		}
		out = append(out, t.Tuple)
	}
	return out
}

// respectsSingle reports whether a store could have the tuples if the relations are single.
func respectsSingle(single []schema.RelationName, tuples []tuple.Tuple) bool {
	for i, t := range tuples {
		isRival := func(o tuple.Tuple) bool { return o.Object == t.Object && o.Relation == t.Relation }
		isForbidden := t.Subject.Relation != "" || t.Subject.IsWildcard() || !t.ExpireTime.IsZero()
		if slices.Contains(single, schema.RelationName{Type: t.Object.Type, Name: t.Relation}) && (isForbidden || slices.ContainsFunc(tuples[:i], isRival)) {
			return false
		}
	}
	return true
}

// isCovered reports whether the tuples respect the single relations, and the "for" of the invariant allows all that name the subject.
func (pt *proofTester) isCovered(invariant *schema.Invariant, tuples []tuple.Tuple, subject tuple.Object) bool {
	if !respectsSingle(invariant.Single, tuples) {
		return false
	}
	if len(invariant.For) == 0 {
		return true
	}

	passed, tuplesets := map[schema.RelationName]bool{}, map[schema.RelationName]bool{}
	var walk func(typ string, r *schema.Relation, e schema.Expr)
	enter := func(typ, name string) {
		key := schema.RelationName{Type: typ, Name: name}
		if r := pt.schema.Definition(typ).Relation(name); r != nil && !passed[key] {
			passed[key] = true
			walk(typ, r, r.Expr())
		}
	}
	walk = func(typ string, r *schema.Relation, e schema.Expr) {
		switch e := e.(type) {
		case *schema.This:
			for _, t := range r.Types {
				enter(t.Type, t.Relation)
			}
		case *schema.Ref:
			enter(typ, e.Name)
		case *schema.Arrow:
			for _, t := range pt.schema.Definition(typ).Relation(e.Tupleset).Types {
				if pt.schema.Definition(t.Type).Relation(e.Names()[1]) == nil {
					continue
				}
				tuplesets[schema.RelationName{Type: typ, Name: e.Tupleset}] = true
				if rest := e.Rest(); rest != nil {
					walk(t.Type, r, rest)
				} else {
					enter(t.Type, e.Target)
				}
			}
		case *schema.Exclusion:
			walk(typ, r, e.Base)
		default:
			for _, child := range schema.Children(e) {
				walk(typ, r, child)
			}
		}
	}

	for _, r := range invariant.For {
		walk(r.Type, pt.schema.Definition(r.Type).Relation(r.Name), &schema.This{})
	}

	return !slices.ContainsFunc(tuples, func(t tuple.Tuple) bool {
		key := schema.RelationName{Type: t.Object.Type, Name: t.Relation}
		return t.Subject == tuple.Subject{Type: subject.Type, ID: subject.ID} && !passed[key] && !tuplesets[key] && !slices.Contains(invariant.For, key)
	})
}

// hasCycle reports whether an object leads back to itself. It ignores tuples with plain subjects that no arrow follows.
func (pt *proofTester) hasCycle(tuples []tuple.Tuple) bool {
	var follows func(e schema.Expr, relation string) bool
	follows = func(e schema.Expr, relation string) bool {
		a, isArrow := e.(*schema.Arrow)
		return (isArrow && a.Tupleset == relation) || slices.ContainsFunc(schema.Children(e), func(c schema.Expr) bool { return follows(c, relation) })
	}
	left := slices.DeleteFunc(slices.Clone(tuples), func(t tuple.Tuple) bool {
		relations := pt.world.Schema.Definition(t.Object.Type).Relations
		return t.Subject.Relation == "" && !slices.ContainsFunc(relations, func(r *schema.Relation) bool { return follows(r.Rewrite, t.Relation) })
	})
	for before := -1; before != len(left); {
		before = len(left)
		all := slices.Clone(left)
		left = slices.DeleteFunc(left, func(t tuple.Tuple) bool {
			return !slices.ContainsFunc(all, func(next tuple.Tuple) bool { return next.Object == t.Subject.Object() })
		})
	}
	return len(left) > 0
}

// refute returns an error if the oracle contradicts a proof for the tuples and the subject.
func (pt *proofTester) refute(tuples []tuple.Tuple, subject tuple.Object) error {
	pt.counts["worlds"]++
	table := pt.solve(tuples, subject, subject)
	for _, p := range pt.proofs {
		for object, value := range table.Objects(p.invariant.Type, p.permission) {
			if value == oracle.Allowed && pt.isCovered(p.invariant, tuples, subject) && (p.verdict == Proved || !pt.hasCycle(tuples)) {
				return fmt.Errorf("%s: got %q, but it grants %s on %s with %v", describe(p.invariant), p.verdict, subject, object, tuples)
			}
		}
	}
	return nil
}

func describe(invariant *schema.Invariant) string {
	return fmt.Sprintf("%s: %s for %v, single %v", invariant.Type, schema.PrintExpr(invariant.Expr), invariant.For, invariant.Single)
}

func pick[T any](r *rand.Rand, choices []T) T { return choices[r.IntN(len(choices))] }

func (pt *proofTester) randomInvariant() *schema.Invariant {
	types := slices.DeleteFunc(slices.Clone(pt.schema.Definitions), func(d *schema.Definition) bool { return len(d.Relations) == 0 })
	d := pick(pt.Rand, types)
	invariant := &schema.Invariant{Type: d.Name, Expr: pt.randomExpr(d, 0), Single: pt.single}
	for pt.IntN(4) == 0 {
		d := pick(pt.Rand, types)
		if r := pick(pt.Rand, d.Relations); !r.IsPermission() {
			invariant.For = append(invariant.For, schema.RelationName{Type: d.Name, Name: r.Name})
		}
	}
	return invariant
}

// randomExpr combines the names of d and the operands of its permissions, which makes many invariants true.
func (pt *proofTester) randomExpr(d *schema.Definition, depth int) schema.Expr {
	if depth == 0 || (depth == 1 && pt.IntN(3) == 0) {
		first, second := pt.randomExpr(d, depth+1), pt.randomExpr(d, depth+1)
		if pt.IntN(3) == 0 {
			return &schema.Intersection{Children: []schema.Expr{first, second}}
		}
		return &schema.Exclusion{Base: first, Subtract: second}
	}
	r := pick(pt.Rand, d.Relations)
	e := r.Expr()
	for len(schema.Children(e)) > 0 {
		e = pick(pt.Rand, schema.Children(e))
	}
	if _, isThis := e.(*schema.This); isThis || pt.IntN(3) > 0 {
		return &schema.Ref{Name: r.Name}
	}
	return e
}

// proveRandom proves n random invariants, and returns an error if a result is wrong or needlessly undecided.
func (pt *proofTester) proveRandom(n int) error {
	for range n {
		invariant := pt.randomInvariant()
		result, err := pt.prove(invariant)
		if _, isEmpty := errors.AsType[*EmptyError](err); isEmpty {
			pt.counts["empty"]++
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: %w", describe(invariant), err)
		}
		if result.Verdict.IsProved() && len(pt.single) > 0 {
			general, _ := pt.prove(&schema.Invariant{Type: invariant.Type, Expr: invariant.Expr, For: invariant.For})
			if general.Verdict == Violated {
				pt.counts["proved only with single"]++
			}
		}
		pt.counts["invariants"]++
		pt.counts[result.Verdict.String()]++
		// The search is exact unless the subject has tuples of its own, or the evaluator fails on a negative cycle.
		_, typ, isUnconfirmed := strings.Cut(result.Reason, "for a subject of type ")
		if isUnconfirmed && len(pt.schema.Definition(typ).Relations) == 0 {
			return fmt.Errorf("%s: got %q, want a verdict", describe(invariant), result.Reason)
		}
		for _, cause := range []string{"confirm", "steps", "own exclusion"} {
			if strings.Contains(result.Reason, cause) {
				pt.counts["undecided: "+cause]++
			}
		}
	}
	return nil
}

// allTuples returns every tuple that the schema allows between objects with the given IDs.
func (pt *proofTester) allTuples(ids ...string) []tuple.Tuple {
	var all []Tuple
	for _, d := range pt.schema.Definitions {
		for _, r := range d.Relations {
			for _, kind := range r.Types {
				for i := range len(ids) * len(ids) {
					t := tuple.Tuple{Object: tuple.Object{Type: d.Name, ID: ids[i/len(ids)]}, Relation: r.Name, Caveat: kind.Caveat}
					t.Subject = tuple.Subject{Type: kind.Type, ID: ids[i%len(ids)], Relation: kind.Relation}
					if kind.Wildcard {
						t.Subject.ID = tuple.Wildcard
					}
					if kind.Expiration {
						t.ExpireTime = unixnano.Expiry(unixnano.Forever)
					}
					for _, next := range []Tuple{{t, false}, {t, kind.Caveat != ""}} {
						if !slices.Contains(all, next) {
							all = append(all, next)
						}
					}
				}
			}
		}
	}
	return withContexts(all)
}

// refuteOnRandomWorlds tests the proofs on n worlds with few objects, so that cycles and shared objects are common.
func (pt *proofTester) refuteOnRandomWorlds(n int) error {
	all := pt.allTuples("a", "b", "c")
	for i := 0; i < n && len(pt.proofs) > 0; i++ {
		var tuples []tuple.Tuple
		for range 1 + pt.IntN(24) {
			t := pick(pt.Rand, all)
			// Half of the worlds have no cycles. Some tuples have expired, and some caveats lack their context.
			if (i%2 == 0 && pt.hasCycle(append(tuples, t))) || slices.ContainsFunc(tuples, func(o tuple.Tuple) bool { return o.Key() == t.Key() }) {
				continue
			}
			if !respectsSingle(pt.single, append(tuples, t)) {
				continue
			}
			if !t.ExpireTime.IsZero() && pt.IntN(4) == 0 {
				t.ExpireTime = unixnano.Expiry(1)
			}
			if pt.IntN(8) == 0 {
				t.Context = ""
			}
			tuples = append(tuples, t)
		}
		subject := tuple.Object{Type: pick(pt.Rand, all).Subject.Type, ID: "a"}
		if err := pt.refute(tuples, subject); err != nil {
			return err
		}
	}
	return nil
}

// refuteOnAllWorlds tests the proofs on the given tuples, extended by every subset of candidates with at most
// more elements. It checks only subjects with the ID "a", because the candidates are symmetric in their IDs.
func (pt *proofTester) refuteOnAllWorlds(tuples, candidates []tuple.Tuple, more int) error {
	for _, d := range pt.schema.Definitions {
		if err := pt.refute(tuples, tuple.Object{Type: d.Name, ID: "a"}); err != nil {
			return err
		}
	}
	for i := 0; i < len(candidates) && more > 0; i++ {
		if err := pt.refuteOnAllWorlds(append(tuples, candidates[i]), candidates[i+1:], more-1); err != nil {
			return err
		}
	}
	return nil
}

func randomProofTester(seed uint64, set settings, counts map[string]int) *proofTester {
	r := rand.New(rand.NewPCG(seed, 7))
	kinds := random.Kinds{Negation: seed%8 != 0, NegativeCycles: seed%4 != 1, Traits: seed%3 == 0, Dense: seed%5 == 0}
	pt := newProofTester(r, random.Schema(r, kinds), set, counts)
	hasSingle := r.IntN(2) == 0
	for _, d := range pt.schema.Definitions {
		for _, relation := range d.Relations {
			if hasSingle && slices.ContainsFunc(relation.Types, schema.TypeRestriction.FitsSingle) && r.IntN(3) > 0 {
				pt.single = append(pt.single, schema.RelationName{Type: d.Name, Name: relation.Name})
			}
		}
	}
	return pt
}

// runRandomTests tests the prover on random schemas until it has tried the given number of invariants. It
// returns the first failure.
func runRandomTests(first uint64, invariants int, set settings, counts map[string]int) error {
	for seed := first; counts["invariants"] < invariants; seed++ {
		pt := randomProofTester(seed, set, counts)
		err := pt.proveRandom(20)
		if err == nil {
			err = pt.refuteOnRandomWorlds(60)
		}
		if err != nil {
			return fmt.Errorf("seed %d: %w\n%s", seed, err, schema.Print(pt.schema))
		}
	}
	return nil
}

// share returns the first seed, and the amount of work for a short run, a full run or "make sim".
func share(t *testing.T, short, full, simulation int) (uint64, int) {
	seed, duration := harness.Simulation(t)
	t.Logf("first seed: %d", seed)
	switch {
	case duration > 0:
		return seed, simulation
	case testing.Short():
		return seed, short
	}
	return seed, full
}

func TestProve_AgreesWithTheOracleOnRandomWorlds(t *testing.T) {
	seed, invariants := share(t, 300, 3000, 20_000)
	counts := map[string]int{}
	if err := runRandomTests(seed, invariants, defaultSettings, counts); err != nil {
		t.Fatal(err)
	}
	t.Log(counts)
	if counts["proved"] < invariants/10 || counts["violated"] < invariants/10 {
		t.Errorf("got %v, want at least a tenth proved and a tenth violated", counts)
	}
	if !testing.Short() && counts["proved only with single"] == 0 {
		t.Errorf("got %v, want proofs that need single relations", counts)
	}
}

func TestProve_AgreesWithTheOracleOnAllSmallWorlds(t *testing.T) {
	first, schemas := share(t, 1, 4, 200)
	counts := map[string]int{}
	for seed := first; counts["schemas"] < schemas; seed++ {
		pt := randomProofTester(seed, defaultSettings, counts)
		all := pt.allTuples("a", "b")
		if len(pt.schema.Definitions) > 2 || len(all) > 24 {
			continue
		}
		err := pt.proveRandom(20)
		if err == nil && len(pt.proofs) > 0 {
			counts["schemas"]++
			err = pt.refuteOnAllWorlds(nil, all, 3)
		}
		if err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, schema.Print(pt.schema))
		}
	}
	t.Log(counts)
}

func TestProve_RandomTestsCatchABrokenProver(t *testing.T) {
	for name, fault := range map[string]struct {
		edit func(c clause) clause
		want string
	}{
		"forgets a clause":  {func(clause) clause { return clause{always} }, "want a verdict"},
		"forgets a literal": {func(c clause) clause { return c[1:] }, "but it grants"},
	} {
		set, clauses := defaultSettings, 0
		set.editClause = func(c clause) clause {
			clauses++
			if clauses%20 == 0 && len(c) > 1 {
				return fault.edit(c)
			}
			return c
		}
		err := runRandomTests(1, 1500, set, map[string]int{})
		if err == nil || !strings.Contains(err.Error(), fault.want) {
			t.Errorf("a prover that sometimes %s: got %v, want an error with %q", name, err, fault.want)
		}
	}
}
