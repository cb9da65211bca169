package iam

import (
	"context"
	"errors"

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
	now, err := s.catalogueAt(v)
	if err != nil {
		return err
	}
	edited := now.Number() == 0
	if now.Number() >= catalogue.Number || edited && checkRequiredEntries(now) == nil {
		return nil
	}
	if oldest := s.config.OldestCatalogue; oldest != nil && oldest(ctx) < catalogue.Number {
		// A node that does not know the new catalogue could still become the leader.
		return nil
	}
	c := s.systemChange(ctx, v)
	source, err := c.updatedCatalogue(now, edited)
	if err != nil {
		return err
	}
	next, err := newCatalogue(source)
	if err != nil {
		return err
	}
	if err := c.replaceCatalogue(now, next, zip(source)); err != nil {
		return err
	}
	c.setEvent(&Event{Kind: updateCatalogueEvent})
	if _, err = s.tenant.Commit(ctx, maintenanceCaller, c.write); err == nil {
		s.config.Log.Info("role catalogue updated", "from", now.Number(), "to", next.Number())
	} else if isConflict(err) {
		// The next round of maintenance tries again.
		return nil
	}
	return err
}

// updatedCatalogue returns the source of the catalogue that replaces now. The flag edited says
// that an operator has written now.
func (c *change) updatedCatalogue(now *catalogue.Catalogue, edited bool) ([]byte, error) {
	if edited {
		record, _ := c.view.Record(catalogueKey)
		source, err := unzip(record)
		if err != nil {
			return nil, internalError("read the catalogue", err)
		}
		return catalogue.Complete(source, ownKinds, neededPermissions())
	}
	var granted, permissions []string
	for _, r := range now.Roles() {
		for range c.view.Tuples(tuple.Filter{Type: resourceType, Relation: catalogue.RelationOf(r.ID)}) {
			granted = append(granted, r.ID)
			break
		}
	}
	var custom []string
	if _, err := c.load(customRolesKey, &custom); err != nil {
		return nil, err
	}
	for _, id := range custom {
		var r Role
		if found, err := load(c.view, roleKey(id), &r); err != nil || !found {
			return nil, internalError("read a custom role", errors.Join(err, errors.New(id)))
		}
		permissions = append(permissions, r.Permissions...)
	}
	return now.Update(granted, permissions), nil
}
