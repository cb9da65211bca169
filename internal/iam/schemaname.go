package iam

import (
	"sync/atomic"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
)

// schemaNames maps permissions and roles of a catalogue to their names in the schema.
type schemaNames struct {
	catalogue *catalogue.Catalogue
	of        map[string]string
	checkedAt atomic.Uint64 // state of the store for which the catalogue was last compared, 0 = none
}

// schemaName returns the schema's name of a permission or a role. It refuses all other
// relations of the schema.
func (s *Service) schemaName(v *authz.ReservedView, name string) (string, error) {
	names, err := s.namesAt(v)
	if err != nil {
		return "", err
	}
	if inSchema, ok := names.of[name]; ok {
		return inSchema, nil
	}
	if _, custom := v.Record(roleKey(name)); custom {
		return catalogue.NameOf(name), nil
	}
	return "", &Error{Reason: apierr.UnknownPermission, Field: "permission", Value: name,
		Message: "unknown permission or role", Fix: "use a permission or a role from the catalogue"}
}

// namesAt returns the names of the catalogue at a view.
func (s *Service) namesAt(v *authz.ReservedView) (*schemaNames, error) {
	names, moment := s.names.Load(), v.StateID()
	if names != nil && moment != 0 && names.checkedAt.Load() == moment {
		return names, nil
	}
	c, err := s.catalogueAt(v)
	if err != nil {
		return nil, err
	}
	if names == nil || names.catalogue != c {
		names = namesOf(c)
		s.names.Store(names)
	}
	names.checkedAt.Store(moment)
	return names, nil
}

func namesOf(c *catalogue.Catalogue) *schemaNames {
	n := &schemaNames{catalogue: c, of: map[string]string{}}
	for _, p := range c.Permissions() {
		n.of[p] = catalogue.NameOf(p)
	}
	for _, r := range c.Roles() {
		n.of[r.ID] = catalogue.NameOf(r.ID)
	}
	return n
}
