package validationfile

import (
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/constraint"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/prove"
	"github.com/pemba-authz/pemba/store"
)

// A suite runs the tests and invariants of a valid file against mutated versions of its schema, for Coverage.
// It skips the tests and invariants that do not depend on the mutated permission.
type suite struct {
	schema      *schema.Schema
	symbols     *store.Symbols
	constraints constraint.Set

	tests      []suiteTest
	invariants []suiteInvariant
	// known caches the results of dependenciesOf.
	known map[schema.RelationName]dependencies
}

// dependencies is the set of relations and permissions whose expressions can affect a test or an invariant.
type dependencies map[*schema.Relation]bool

// A suiteTest pairs a test with the evaluator that holds the test's tuples.
type suiteTest struct {
	test
	evaluator    *evaluator
	dependencies dependencies
}

type suiteInvariant struct {
	Invariant
	dependencies dependencies
}

func newSuite(ctx context.Context, f *File) (*suite, error) {
	parsed, _, errs := f.Schema.Check()
	if len(errs) > 0 {
		return nil, errs
	}

	symbols := store.New(store.Options{}).Symbols()
	g, err := graph.Compile(parsed, symbols)
	if err != nil {
		return nil, err
	}

	tuples, errs := f.checkTuples(pace.Never, g)
	if len(errs) > 0 {
		return nil, errs
	}
	ev, err := newEvaluator(symbols, g, tuples)
	if err != nil {
		return nil, err
	}

	s := &suite{schema: parsed, symbols: symbols, constraints: f.Constraints(), known: map[schema.RelationName]dependencies{}}
	return s, s.addTestsOf(ctx, f, ev)
}

// addTestsOf adds the tests and invariants of f. base must be the evaluator for the tuples of f.
func (s *suite) addTestsOf(ctx context.Context, f *File, base *evaluator) error {
	groups, _ := f.testGroups()
	for _, group := range groups {
		ev, errs, err := f.evaluatorOf(group, base)
		if len(errs) > 0 {
			return errs
		}
		if err != nil {
			return err
		}
		for _, t := range group.tests {
			s.tests = append(s.tests, suiteTest{t, ev, s.dependenciesOf(t.target)})
		}
	}

	for _, invariant := range f.Invariants {
		parsed, err := schema.Pauser(ctx.Err).ParseInvariant(s.schema, invariant.Type, invariant.Text)
		if err != nil {
			return err
		}
		s.invariants = append(s.invariants, suiteInvariant{invariant, prove.Dependencies(s.schema, parsed)})
	}
	return nil
}

// dependenciesOf returns the dependencies of a relation or permission. They include the relation or permission itself.
func (s *suite) dependenciesOf(key schema.RelationName) dependencies {
	if s.known[key] == nil {
		s.known[key] = prove.Dependencies(s.schema, &schema.Invariant{Type: key.Type, Expr: &schema.Ref{Name: key.Name}})
	}
	return s.known[key]
}

// passesWithout reports whether all tests and invariants still pass when the operand o is removed from the
// schema.
func (s *suite) passesWithout(ctx context.Context, o operand) (bool, error) {
	variant := o.removeFrom(s.schema)
	// Compile the graph lazily, because it is possible that no test needs it.
	var g *graph.Graph
	for _, t := range s.tests {
		if !t.dependencies[o.relation] {
			continue
		}
		if g == nil {
			var err error
			g, err = graph.Compile(variant, s.symbols)
			if err != nil {
				return false, fmt.Errorf("compile the schema without %s: %w", o, err)
			}
		}

		t.evaluator.graph = g
		if len(t.run(ctx, t.evaluator)) > 0 {
			return false, context.Cause(ctx)
		}
	}

	for _, invariant := range s.invariants {
		if !invariant.dependencies[o.relation] {
			continue
		}

		set := constraint.Set{Single: s.constraints.Single, Acyclic: s.constraints.Acyclic, Never: []string{invariant.constraintText()}}
		results, err := constraint.Check(ctx, func() error { return context.Cause(ctx) }, variant, set, nil)
		if err != nil || slices.ContainsFunc(results, constraint.Result.Fails) {
			return false, err
		}
	}
	return true, context.Cause(ctx)
}
