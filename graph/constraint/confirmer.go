package constraint

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/prove"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// invariantPermission is the name of the permission that a confirmer adds to the schema to evaluate an
// invariant. It is not a valid name, so it cannot clash with a user's permission.
const invariantPermission = "(invariant)"

// A confirmer verifies the prover's counterexamples for one invariant, by running a real check on their
// tuples.
type confirmer struct {
	pause     schema.Pauser
	schema    *schema.Schema
	invariant *schema.Invariant
	relations store.SingleRelations
	// These fields are initialized when the first counterexample is checked. The view is empty, because a
	// counterexample's tuples are passed as contextual tuples.
	graph *graph.Graph
	view  store.View
}

// Pause implements graph.Scheduler.
func (c *confirmer) Pause(context.Context) error { return c.pause() }

// Acquire implements graph.Scheduler. It only pauses, because the confirmer's stub caveats are too cheap to
// need a CPU slot.
func (c *confirmer) Acquire(context.Context) error { return c.pause() }

// confirm reports whether the counterexample is real, by checking the invariant's expression against its
// tuples. It returns false if the check fails, for example at the depth limit, or if the tuples violate an
// "acyclic" constraint.
func (c *confirmer) confirm(ctx context.Context, found *prove.Counterexample) (bool, error) {
	hierarchy := store.NewHierarchy(c.relations, nil)
	for _, t := range found.Tuples {
		if _, code := hierarchy.Follow(t.Tuple); code != store.OK {
			return false, nil
		}
		hierarchy.Put(t.Tuple)
	}

	if c.graph == nil {
		if err := c.compile(); err != nil {
			return false, err
		}
	}

	subject := tuple.Subject{Type: found.Subject.Type, ID: found.Subject.ID}
	q := &graph.Query{Object: found.Object, Permission: invariantPermission, Subjects: []tuple.Subject{subject}, Scheduler: c}
	q.Limits.Contextual = len(found.Tuples)
	for _, t := range found.Tuples {
		if t.Caveat != "" {
			t.Context = fmt.Sprintf(`{"value":%t}`, !t.IsCaveatFalse)
		}
		q.Contextual = append(q.Contextual, t.Tuple)
	}

	result, err := c.graph.Check(ctx, c.view, q)
	return err == nil && result.Decision == graph.Allowed, c.pause()
}

// compile sets c.graph and c.view. It adds the invariant to the schema as a permission, and replaces each
// caveat with a stub that returns the boolean stored in the tuple's context. A contextGuesser later finds
// contexts that give the real caveats the same results.
func (c *confirmer) compile() (err error) {
	types := &schema.Schema{Uses: c.schema.Uses, Definitions: c.schema.Definitions}
	extended := types.WithPermission(c.invariant.Type, &schema.Relation{Name: invariantPermission, Rewrite: c.invariant.Expr})
	params := []schema.Param{{Name: "value", Type: schema.ParamType{Name: "bool"}}}
	for _, caveat := range c.schema.Caveats {
		extended.Caveats = append(extended.Caveats, &schema.Caveat{Name: caveat.Name, Params: params, Body: "value", OpenFGA: caveat.OpenFGA})
	}
	c.view, err = store.ViewOf(nil, 0, nil)
	if err != nil {
		return err
	}
	c.graph, err = graph.CompileWithPauses(c.pause, extended, c.view.Symbols())
	return err
}
