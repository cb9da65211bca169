package dbsync

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/schema/syncquery"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// rules holds a tenant's compiled schema. It is used to validate tuples, and to tell which changes revoke
// access. It is immutable.
type rules struct {
	text   string
	graph  *graph.Graph
	single store.SingleRelations
	// clusterTime is a reading of the cluster's clock, and readAt is the local time just after that reading.
	clusterTime, readAt time.Time
}

// at returns a copy of r with a new reading of the cluster's clock.
func (r rules) at(clusterTime time.Time) *rules {
	r.clusterTime = clusterTime
	r.readAt = time.Now()
	return &r
}

// matches reports whether r is up to date with the stored schema. It compares the schema text and the lists
// of single and acyclic relations.
func (r *rules) matches(stored client.Schema) bool {
	return stored.Text == r.text && slices.Equal(store.NewSingleRelations(stored.Constraints.SingleRelations, stored.Constraints.AcyclicRelations...), r.single)
}

// now returns the current time for expiry checks. It is the earlier of the local time and the cluster's time.
// Using the later one could make an active ban look expired, and the ban would then not be written.
func (r *rules) now() time.Time {
	local := time.Now()
	if cluster := r.clusterNow(); cluster.Before(local) {
		return cluster
	}
	return local
}

// clusterNow returns a lower bound for the current time on the cluster's clock.
func (r *rules) clusterNow() time.Time { return r.clusterTime.Add(time.Since(r.readAt)) }

// newRules compiles the text of a schema that a server has accepted.
func newRules(text string) (*rules, error) {
	parsed, err := schema.Parse(text)
	if err == nil {
		err = schema.ValidateStored(parsed)
	}
	if err != nil {
		return nil, fmt.Errorf("read the tenant's schema: %w", err)
	}
	g, err := graph.Compile(parsed, store.New(store.Options{}).Symbols())
	if err != nil {
		return nil, fmt.Errorf("compile the tenant's schema: %w", err)
	}
	return &rules{text: text, graph: g}, nil
}

// readRules returns the rules for the tenant's latest schema, and the consistency token of that read.
func readRules(ctx context.Context, c *client.Client) (r *rules, token string, err error) {
	stored, err := readSchema(ctx, c)
	if err != nil {
		return nil, "", err
	}
	r, err = newRules(stored.Text)
	if err != nil {
		return nil, "", err
	}
	r.single = store.NewSingleRelations(stored.Constraints.SingleRelations, stored.Constraints.AcyclicRelations...)
	return r.at(stored.DecisionTime), stored.ConsistencyToken, nil
}

// readSchema returns the tenant's latest schema.
func readSchema(ctx context.Context, c *client.Client) (stored client.Schema, err error) {
	err = retryWhileRateLimited(ctx, func() error {
		stored, err = c.ReadSchema(ctx, client.ReadSchemaRequest{Consistency: client.Latest()})
		return err
	})
	return stored, err
}

// restrictions returns the combinations of caveat and expiry that the schema allows for a shape.
func (r *rules) restrictions(shape tuple.Shape) []schema.TypeRestriction {
	return syncquery.Restrictions(r.graph.Schema(), shape)
}

// requireShape returns an error unless the schema allows tuples of the given shape.
func (r *rules) requireShape(shape tuple.Shape) error {
	return syncquery.RequireShape(r.graph.Schema(), shape)
}

// requireQuery checks that a query's columns are compatible with the schema for all the given shapes.
func (r *rules) requireQuery(shapes []tuple.Shape, columns postgres.Columns) error {
	for _, shape := range shapes {
		if err := r.requireColumns(shape, columns); err != nil {
			return err
		}
	}
	return nil
}

// requireColumns checks that a query's columns are compatible with the schema for the given shape.
func (r *rules) requireColumns(shape tuple.Shape, c postgres.Columns) error {
	return syncquery.RequireColumns(r.graph.Schema(), r.graph.Dependencies(), shape, c)
}

// onlyGrants reports whether tuples of the given shape can only grant access, never deny it.
func (r *rules) onlyGrants(shape tuple.Shape) bool {
	return r.graph.Dependencies().Polarity(shape.Type, shape.Relation) == schema.Grants
}

// revokes reports whether repairing d can only revoke access, never grant it.
func (r *rules) revokes(d *Difference) bool {
	change := schema.TupleChange{Type: d.Tuple.Object.Type, Relation: d.Tuple.Relation, Delete: d.Kind == Extra}
	if d.Kind == Changed {
		// A narrower condition acts like a deletion, and a wider one like a new tuple.
		before, after := conditionOf(d.Stored), conditionOf(&d.Tuple)
		change.Delete = after.implies(before)
		if !change.Delete && !before.implies(after) {
			return false
		}
	}
	return r.graph.Dependencies().Step(change) == schema.StepRevoke
}

// hasRelations reports whether a type has relations or permissions.
func (r *rules) hasRelations(typ string) bool {
	definition := r.graph.Schema().Definition(typ)
	return definition != nil && len(definition.Relations) > 0
}

// hazards explains why updates to the given shapes might not be safe to split across several writes.
func (r *rules) hazards(shapes []tuple.Shape) []bulk.Hazard {
	var changes []schema.TupleChange
	var conditional []string
	for _, shape := range shapes {
		changes = append(changes,
			schema.TupleChange{Type: shape.Type, Relation: shape.Relation}, schema.TupleChange{Type: shape.Type, Relation: shape.Relation, Delete: true})
		if slices.ContainsFunc(r.restrictions(shape), func(t schema.TypeRestriction) bool { return t.Caveat != "" || t.Expiration }) {
			conditional = append(conditional, shape.String())
		}
	}
	hazards := []bulk.Hazard{
		{Kind: bulk.MixedRelations, Names: r.graph.Dependencies().UnsafeRelations(changes, false)},
		{Kind: bulk.ReplacedConditions, Names: conditional},
	}
	return slices.DeleteFunc(hazards, func(h bulk.Hazard) bool { return len(h.Names) == 0 })
}
