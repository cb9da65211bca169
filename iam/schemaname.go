package iam

import (
	"sync/atomic"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// schemaNames maps permissions and roles of a catalog to their names in the schema.
type schemaNames struct {
	catalog  *catalog.Catalog
	inSchema map[string]string
	// checkedAt is the StateID of the last view in which this catalog was current, or 0. For a view with the
	// same StateID, the catalog need not be read again.
	checkedAt atomic.Uint64
}

// schemaName returns the name that a permission or role has in the schema, or "" for a custom role. Any other name is an
// error, so that callers cannot query the schema's internal relations.
func (s *Service) schemaName(v *authz.ReservedView, name string) (string, error) {
	names, err := s.namesAt(v)
	if err != nil {
		return "", err
	}
	if inSchema, ok := names.inSchema[name]; ok {
		return inSchema, nil
	}
	if _, custom := v.Record(roleKey(name)); custom {
		return "", nil
	}
	return "", &Error{
		Reason:  apierr.ReferenceNotFound,
		Detail:  apierr.ResourceType("permission"),
		Field:   "permission",
		Value:   name,
		Message: "unknown permission or role",
		Fix:     "use a permission or a role from the catalog",
	}
}

// namesAt returns the schema names for the catalog of a view. It caches the result.
func (s *Service) namesAt(v *authz.ReservedView) (*schemaNames, error) {
	names := s.names.Load()
	stateID := v.StateID()
	if names != nil && stateID != 0 && names.checkedAt.Load() == stateID {
		return names, nil
	}
	c, err := s.catalogAt(v)
	if err != nil {
		return nil, err
	}
	if names == nil || names.catalog != c {
		names = namesOf(c)
		s.names.Store(names)
	}
	names.checkedAt.Store(stateID)
	return names, nil
}

func namesOf(c *catalog.Catalog) *schemaNames {
	n := &schemaNames{catalog: c, inSchema: map[string]string{}}
	for _, p := range c.Permissions() {
		n.inSchema[p] = catalog.NameOf(p)
	}
	for _, r := range c.Roles() {
		n.inSchema[r.ID] = catalog.NameOf(r.ID)
	}
	return n
}
