package iam

import (
	"context"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	"github.com/pemba-authz/pemba/tuple"
)

// updateCatalogue upgrades the stored role catalogue once all nodes have a newer built-in one. It
// keeps the roles that are granted and the permissions that custom roles use. If an operator has
// written the stored catalogue, it only adds the kinds and permissions that the IAM itself needs.
func (s *Service) updateCatalogue(ctx context.Context) error {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return err
	}
	current, err := s.catalogueAt(v)
	if err != nil {
		return err
	}
	edited := current.Number() == 0
	if current.Number() >= catalogue.Number || edited && checkRequiredEntries(current) == nil {
		return nil
	}
	if oldest := s.config.OldestCatalogue; oldest != nil && oldest(ctx) < catalogue.Number {
		// A node that does not know the new catalogue could still become the leader.
		return nil
	}
	c := s.systemChange(ctx, v)
	source, err := c.updatedCatalogue(current, edited)
	if err != nil {
		return err
	}
	next, err := newCatalogue(source)
	if err != nil {
		return err
	}
	if err := c.replaceCatalogue(current, next, zip(source)); err != nil {
		return err
	}
	c.setEvent(&Event{Kind: updateCatalogueEvent})
	_, err = c.commit(maintenanceCaller)
	if isConflict(err) {
		// The next round of maintenance tries again.
		return nil
	}
	if err != nil {
		return err
	}
	s.config.Log.Info("role catalogue updated", "from", current.Number(), "to", next.Number())
	return nil
}

// updatedCatalogue returns the source of the catalogue that replaces the current one. The flag edited
// says that an operator has written the current catalogue.
func (c *change) updatedCatalogue(current *catalogue.Catalogue, edited bool) ([]byte, error) {
	if edited {
		record, _ := c.view.Record(catalogueKey)
		source, err := unzip(record)
		if err != nil {
			return nil, internalError("read the catalogue", err)
		}
		return catalogue.Complete(source, builtInKinds, neededPermissions())
	}

	// Collect the roles that have at least one binding.
	var granted []string
	for _, r := range current.Roles() {
		for range c.view.Tuples(tuple.Filter{Type: resourceType, Relation: catalogue.RelationOf(r.ID)}) {
			granted = append(granted, r.ID)
			break
		}
	}
	return current.Update(granted, usedPermissions(c.view, current)), nil
}
