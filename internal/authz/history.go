package authz

import (
	"context"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// ReadSchema returns the schema in force at a view that satisfies c.
func (s *Service) ReadSchema(ctx context.Context, tenant string, c Consistency) (source, token string, err error) {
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

// A SchemaVersion is one version of a tenant's schema.
type SchemaVersion struct {
	// Token is the token of the oldest readable view that has this version.
	Token string
	Bytes int
}

// maxVersions is the maximum length of a schema history.
const maxVersions = 1000

// SchemaHistory returns the schemas that are still readable, newest first.
func (s *Service) SchemaHistory(ctx context.Context, tenant string, c Consistency) (versions []SchemaVersion, token string, err error) {
	v, err := s.view(ctx, tenant, c)
	if err != nil {
		return nil, "", err
	}
	horizon := s.node.Store().Horizon()
	for _, rev := range v.RecordVersions(store.SchemaRecord) {
		past, err := s.node.Store().View(v.Tenant(), max(rev, horizon, v.Incarnation()))
		if err != nil || past.Incarnation() != v.Incarnation() || len(versions) == maxVersions {
			// The version is older than the history retention, or the list is full.
			break
		}
		text, _, _ := past.Record(store.SchemaRecord)
		versions = append(versions, SchemaVersion{Token: s.token(past), Bytes: len(text)})
	}
	return versions, s.token(v), nil
}
