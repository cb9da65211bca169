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

// Coverage says which operands of the schema's permissions the tests and invariants of a file depend on.
type Coverage struct {
	// Operands is the number of operands. An operand in a partial counts once.
	Operands int
	// Uncovered has an entry for each operand without which nothing fails, at its line in the schema.
	Uncovered Errors
}

// Covered returns the number of operands without which a test or an invariant fails.
func (c *Coverage) Covered() int { return c.Operands - len(c.Uncovered) }

// Percent returns the share of the covered operands, from 0 to 100. It is 100 if there are no operands.
func (c *Coverage) Percent() float64 {
	if c.Operands == 0 {
		return 100
	}
	return float64(100*c.Covered()) / float64(c.Operands)
}

// Coverage removes each operand of each permission in turn, and runs the assertions, expected subjects and
// invariants without it. The file must be a validation file in which Validate has found no errors.
func (f *File) Coverage(ctx context.Context) (*Coverage, error) {
	parsed, _, errs := f.Schema.Check()
	if len(errs) > 0 {
		return nil, errs
	}
	s := store.New(store.Options{})
	g, err := graph.Compile(parsed, s.Symbols())
	if err != nil {
		return nil, err
	}
	tuples, errs := f.CheckTuples(g)
	if len(errs) > 0 {
		return nil, errs
	}
	ev, err := newEvaluator(s, g, tuples)
	if err != nil {
		return nil, err
	}
	dependencies := make([]map[*schema.Relation]bool, len(f.Invariants))
	for i, invariant := range f.Invariants {
		parsedInvariant, err := schema.Pauser(ctx.Err).ParseInvariant(parsed, invariant.Type, invariant.Text)
		if err != nil {
			return nil, err
		}
		dependencies[i] = prove.Dependencies(parsed, parsedInvariant)
	}
	coverage := &Coverage{}
	for _, o := range operandsOf(parsed) {
		ev.graph, err = graph.Compile(o.removeFrom(parsed), s.Symbols())
		if err != nil {
			return nil, fmt.Errorf("compile the schema without %s: %w", o, err)
		}
		var affected []Invariant
		for i, invariant := range f.Invariants {
			if dependencies[i][o.relation] {
				affected = append(affected, invariant)
			}
		}
		passes, err := f.passes(ctx, ev, affected)
		if err != nil {
			return nil, err
		}
		coverage.Operands++
		if passes {
			text := fmt.Sprintf("nothing fails without `%s` in %s#%s", o, o.typ, o.relation.Name)
			coverage.Uncovered = append(coverage.Uncovered, f.Schema.errorAt(o.expr.Position().Line, 0, text))
		}
	}
	return coverage, nil
}

// passes reports whether the assertions and expected subjects of f, and the given invariants, hold for the schema of ev.
func (f *File) passes(ctx context.Context, ev *evaluator, invariants []Invariant) (bool, error) {
	failsAssertion := func(a Assertion) bool { return !ev.holds(ctx, a) }
	failsExpectation := func(e Expectation) bool { return len(ev.expect(ctx, f.Name, e)) > 0 }
	if slices.ContainsFunc(f.Assertions, failsAssertion) || slices.ContainsFunc(f.Expected, failsExpectation) {
		return false, context.Cause(ctx)
	}
	for _, invariant := range invariants {
		_, result, err := proveInvariant(ctx, ev.scheduler, ev.graph.Schema(), invariant)
		if isInvalidInvariant(err) {
			return false, nil
		}
		if err != nil || !result.Verdict.IsProved() {
			return false, err
		}
	}
	return true, context.Cause(ctx)
}

// holds reports whether an assertion holds. Unlike assert, it does not explain a failure.
func (ev *evaluator) holds(ctx context.Context, a Assertion) bool {
	q, caveatContext, err := a.Question()
	if err != nil {
		return false
	}
	answer, err := ev.check(ctx, q, caveatContext)
	return err == nil && answer.Decision == expectedDecisions[a.Kind]
}
