package validationfile

import (
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/prove"
	"github.com/pemba-authz/pemba/store"
)

// A suite runs the tests and invariants of a valid file on variants of its schema. It skips those that
// cannot notice the difference.
type suite struct {
	schema    *schema.Schema
	symbols   *store.Symbols
	evaluator *evaluator

	tests      []suiteTest
	invariants []suiteInvariant
	// known holds the results of dependenciesOf.
	known map[schema.RelationName]dependencies
}

// dependencies has the relations and permissions whose expressions can affect a test or an invariant.
type dependencies map[*schema.Relation]bool

// A suiteTest is an assertion or an expectation.
type suiteTest struct {
	dependencies dependencies
	// holds runs the test with the evaluator of the suite.
	holds func(context.Context) bool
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
	data := store.New(store.Options{})
	g, err := graph.Compile(parsed, data.Symbols())
	if err != nil {
		return nil, err
	}
	tuples, errs := f.CheckTuples(g)
	if len(errs) > 0 {
		return nil, errs
	}
	ev, err := newEvaluator(data, g, tuples)
	if err != nil {
		return nil, err
	}
	s := &suite{schema: parsed, symbols: data.Symbols(), evaluator: ev, known: map[schema.RelationName]dependencies{}}
	return s, s.addTestsOf(ctx, f)
}

func (s *suite) addTestsOf(ctx context.Context, f *File) error {
	for _, a := range f.Assertions {
		q, caveatContext, err := a.Question()
		if err != nil {
			return err
		}
		holds := func(ctx context.Context) bool {
			answer, err := s.evaluator.check(ctx, q, caveatContext)
			return err == nil && answer.Decision == expectedDecisions[a.Kind]
		}
		s.tests = append(s.tests, suiteTest{s.dependenciesOf(q.Object.Type, q.Relation), holds})
	}
	for _, e := range f.Expected {
		o, permission, err := e.target()
		if err != nil {
			return err
		}
		holds := func(ctx context.Context) bool { return len(s.evaluator.expect(ctx, f.Name, e)) == 0 }
		s.tests = append(s.tests, suiteTest{s.dependenciesOf(o.Type, permission), holds})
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
func (s *suite) dependenciesOf(typ, name string) dependencies {
	key := schema.RelationName{Type: typ, Name: name}
	if s.known[key] == nil {
		s.known[key] = prove.Dependencies(s.schema, &schema.Invariant{Type: typ, Expr: &schema.Ref{Name: name}})
	}
	return s.known[key]
}

// passesWithout reports whether all tests and invariants hold if the schema lacks an operand.
func (s *suite) passesWithout(ctx context.Context, o operand) (bool, error) {
	variant := o.removeFrom(s.schema)
	isAffected := func(t suiteTest) bool { return t.dependencies[o.relation] }
	if slices.ContainsFunc(s.tests, isAffected) {
		g, err := graph.Compile(variant, s.symbols)
		if err != nil {
			return false, fmt.Errorf("compile the schema without %s: %w", o, err)
		}
		s.evaluator.graph = g
	}
	for _, t := range s.tests {
		if isAffected(t) && !t.holds(ctx) {
			return false, context.Cause(ctx)
		}
	}
	for _, invariant := range s.invariants {
		if !invariant.dependencies[o.relation] {
			continue
		}
		_, result, err := proveInvariant(ctx, s.evaluator.scheduler, variant, invariant.Invariant)
		if isInvalidInvariant(err) {
			return false, nil
		}
		if err != nil || !result.Verdict.IsProved() {
			return false, err
		}
	}
	return true, context.Cause(ctx)
}
