package validationfile

import (
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/prove"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// invariantPermission is the name under which a confirmer adds an invariant to the schema. No schema can
// have this name.
const invariantPermission = "(invariant)"

// A confirmer lets the evaluator check the counterexamples of one invariant.
type confirmer struct {
	scheduler graph.Scheduler
	schema    *schema.Schema
	invariant *schema.Invariant
	// evaluator has no tuples. It is created for the first counterexample.
	evaluator *evaluator
}

// confirm reports whether the expression of the invariant allows the subject of found. A check that fails,
// for example at the depth limit, confirms nothing.
func (c *confirmer) confirm(ctx context.Context, found *prove.Counterexample) (bool, error) {
	if c.evaluator == nil {
		if err := c.compile(ctx); err != nil {
			return false, err
		}
	}
	subject := tuple.Subject{Type: found.Subject.Type, ID: found.Subject.ID}
	q := c.evaluator.question(tuple.Key{Object: found.Object, Relation: invariantPermission, Subject: subject}, nil)
	q.Limits.Contextual = len(found.Tuples)
	for _, t := range found.Tuples {
		if t.Caveat != "" {
			t.Context = fmt.Sprintf(`{"value":%t}`, !t.IsCaveatFalse)
		}
		q.Contextual = append(q.Contextual, t.Tuple)
	}
	answer, err := c.evaluator.graph.Check(ctx, c.evaluator.view, q)
	return err == nil && answer.Decision == graph.Allowed, c.scheduler.Pause(ctx)
}

// compile creates the evaluator. Its schema has the invariant as a permission, and its caveats return the
// value that the tuple stores. A contextGuesser later finds contexts that give the real caveats these values.
func (c *confirmer) compile(ctx context.Context) error {
	extended := &schema.Schema{Uses: c.schema.Uses, Definitions: slices.Clone(c.schema.Definitions)}
	for i, d := range extended.Definitions {
		if d.Name == c.invariant.Type {
			permission := &schema.Relation{Name: invariantPermission, Rewrite: c.invariant.Expr}
			extended.Definitions[i] = &schema.Definition{Name: d.Name, Relations: append(slices.Clone(d.Relations), permission)}
		}
	}
	params := []schema.Param{{Name: "value", Type: schema.ParamType{Name: "bool"}}}
	for _, caveat := range c.schema.Caveats {
		extended.Caveats = append(extended.Caveats, &schema.Caveat{Name: caveat.Name, Params: params, Body: "value", OpenFGA: caveat.OpenFGA})
	}
	s := store.New(store.Options{})
	g, err := graph.CompileWithPauses(func() error { return c.scheduler.Pause(ctx) }, extended, s.Symbols())
	if err != nil {
		return err
	}
	c.evaluator, err = newEvaluator(s, g, nil)
	if err != nil {
		return err
	}
	c.evaluator.scheduler = c.scheduler
	return nil
}
