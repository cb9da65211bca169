package authz

import (
	"context"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// ReadSchema returns the schema in force at a view that satisfies c.
func (s *Service) ReadSchema(ctx context.Context, tenant string, c Consistency) (source, token string, err error) {
	s = s.open(ctx, tenant)
	v, err := s.view(ctx, tenant, c)
	if err != nil {
		return "", "", err
	}
	text, _, ok := v.Record(store.SchemaRecord)
	if !ok {
		// graphOf returns the error for a tenant without a schema.
		_, _, err := s.graphOf(ctx, v)
		return "", "", err
	}
	return string(text), s.token(v), nil
}

// A Definition is an object type of a schema.
type Definition = schema.Definition

// Definitions returns the object types of the schema in force at a view that satisfies c. They
// are shared: do not modify them.
func (s *Service) Definitions(ctx context.Context, tenant string, c Consistency) (types []*Definition, token string, err error) {
	s = s.open(ctx, tenant)
	v, err := s.view(ctx, tenant, c)
	if err != nil {
		return nil, "", err
	}
	g, _, err := s.graphOf(ctx, v)
	if err != nil {
		return nil, "", err
	}
	return g.Schema().Definitions, s.token(v), nil
}
