package authz

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
)

// CheckSchema returns an error if text cannot be the tenant's schema. Call it before
// a write that may produce an invalid schema, because a tenant with an invalid
// schema cannot be read at all. It takes as long as compiling: half a second for a
// large schema.
func (l *ReservedTenant) CheckSchema(ctx context.Context, text string) error {
	_, _, err := l.compileStandalone(ctx, text, maxReservedSchema)
	return err
}

// checkReservedUpdate is like checkUpdate, but allows deleting tuples whose relation or
// type the schema no longer has.
func checkReservedUpdate(g *graph.Graph, u *Update) error {
	err := checkUpdate(g, u)
	var refused *schema.NotAllowedError
	if u.Op == Delete && errors.As(err, &refused) {
		return nil
	}
	return err
}
