package iam

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// Catalog returns the current catalog to any authenticated caller.
func (s *Service) Catalog(ctx context.Context, call *Call) (*catalog.Catalog, error) {
	v, _, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	return s.catalogAt(v)
}

// SetService declares a service for all organizations, or replaces its declaration. An empty declaration
// deletes the service and its registrars. The caller must be an operator.
//
// The declaration's Version must be the service's current version, or 0 for a new service. Entries that are
// in use cannot be removed: kinds that have resources, roles that are granted, and permissions that are in
// custom roles.
func (s *Service) SetService(ctx context.Context, call *Call, declared catalog.Service) (*Operation, error) {
	return s.change(ctx, call, "SetService", "Set service", func(c *change) error {
		// Check the permission first, because parsing a catalog is expensive.
		if err := c.requireOperator(); err != nil {
			return err
		}

		current, err := s.catalogAt(c.view)
		if err != nil {
			return err
		}
		if declared.IsEmpty() && declared.Version == 0 {
			return invalid("kinds", "", "a new service needs at least one kind", "declare its kinds, or send its version as expected_version to delete it")
		}

		previous := current.Service(declared.Name)
		if previous.DeclaresSame(declared) {
			return nil
		}
		if previous.Version != declared.Version {
			return detailedError(apierr.VersionConflict, apierr.ResourceType("service"),
				fmt.Sprintf("the service %.100q has version %d, but this change is based on version %d", declared.Name, previous.Version, declared.Version),
				"someone else has changed it; review that change and try again")
		}

		next, err := current.WithService(declared)
		if err != nil {
			return invalid("service", "", err.Error(), "correct the declaration")
		}
		if err := c.requireRemovedUnused(current, next); err != nil {
			return err
		}

		if declared.IsEmpty() {
			// A later service of the same name must not inherit the registrars.
			registrars, err := c.registrars()
			if err != nil {
				return err
			}
			delete(registrars, declared.Name)
			c.put(registrarsKey, registrars)
		}
		return c.replaceCatalog(current, next)
	})
}

// catalogUse records which kinds and roles are in use. It maps each to an example of a resource that uses it.
type catalogUse struct {
	kinds map[string]Resource
	// relations is indexed by catalog.RelationOf.
	relations map[string]Resource
}

// catalogUseAt finds the kinds that have resources and the roles that are granted. It reads all of the IAM's
// tuples. Expired bindings count too, because the store cannot remove a relation from the schema while any of
// its tuples are stored.
func catalogUseAt(ctx context.Context, v *authz.ReservedView) (catalogUse, error) {
	used := catalogUse{kinds: map[string]Resource{}, relations: map[string]Resource{}}
	err := scan(ctx, withExpired(v), tuple.Filter{Type: resourceType}, func(t tuple.Tuple) {
		r := resourceOf(t.Object.ID)
		used.relations[t.Relation] = r
		if t.Relation == parentRelation {
			used.kinds[r.Kind] = r
		}
	})
	return used, err
}

// removedEntries returns the IDs of the kinds and roles that are in the current catalog but not in the next
// one.
func removedEntries(current, next *catalog.Catalog) (kinds, roles []string) {
	for _, k := range current.Kinds() {
		if _, stays := next.Kind(k.ID); !stays {
			kinds = append(kinds, k.ID)
		}
	}
	for _, r := range current.Roles() {
		if _, stays := next.Role(r.ID); !stays {
			roles = append(roles, r.ID)
		}
	}
	return kinds, roles
}

// requireRemovedUnused checks that a catalog update does not remove a kind that has resources or a role that
// is granted.
func (c *change) requireRemovedUnused(current, next *catalog.Catalog) error {
	kinds, roles := removedEntries(current, next)
	if len(kinds)+len(roles) == 0 {
		return nil
	}
	used, err := catalogUseAt(c.ctx, c.view)
	if err != nil {
		return err
	}
	for _, id := range kinds {
		if r, inUse := used.kinds[id]; inUse {
			return detailedError(apierr.ResourceInUse, apierr.ResourceType("kind"),
				fmt.Sprintf("the kind %s still has resources, such as %s", id, r), "keep the kind, or unregister them first")
		}
	}
	for _, id := range roles {
		if r, inUse := used.relations[catalog.RelationOf(id)]; inUse {
			return detailedError(apierr.ResourceInUse, apierr.ResourceRole, fmt.Sprintf("the role %s is still granted, for example on %s", id, r),
				"keep the role, or remove its access bindings first; a temporary one counts until a day after its expiry")
		}
	}
	return nil
}

// registrationsKey returns the key of a counter that is incremented whenever a resource of the given kind is
// registered. A change that removes the kind watches this counter to detect concurrent registrations.
func registrationsKey(kind string) string { return "registrations/" + kind }

// replaceCatalog stores a new catalog. The caller must already have checked that the removed kinds and roles
// are unused in the change's view. The commit fails if any of them comes into use in the meantime.
func (c *change) replaceCatalog(current, next *catalog.Catalog) error {
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: catalogKey})
	// A schema that does not compile would disable the IAM.
	if err := c.s.tenant.CheckSchema(c.ctx, next.Schema()); err != nil {
		return err
	}
	kinds, roles := removedEntries(current, next)
	for _, id := range kinds {
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: registrationsKey(id)})
		c.drop(registrationsKey(id))
	}
	for _, id := range roles {
		c.write.RemovedRelations = append(c.write.RemovedRelations, authz.Relation{Type: resourceType, Name: catalog.RelationOf(id)})
	}
	if err := c.requireRemovedPermissionsUnused(current, next); err != nil {
		return err
	}
	c.putBytes(catalogKey, zip(next.Source()))
	c.write.WriteSchema = true
	return nil
}

// updateCatalog upgrades the stored role catalog once all nodes have a newer built-in catalog. It keeps the
// declared services, and the kinds, roles and permissions that are in use.
func (s *Service) updateCatalog(ctx context.Context) error {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return err
	}
	current, err := s.catalogAt(v)
	if err != nil {
		return err
	}

	if current.Number() >= catalog.Number {
		return nil
	}
	if oldest := s.config.OldestCatalog; oldest != nil && oldest(ctx) < catalog.Number {
		// Wait until all nodes are upgraded. Otherwise a node that does not know the new catalog could become
		// the leader.
		return nil
	}

	c := s.systemChange(ctx, v)
	next, err := c.updatedCatalog(current)
	if err != nil {
		return err
	}
	if err := c.replaceCatalog(current, next); err != nil {
		return err
	}

	c.setEvent(&Event{Kind: updateCatalogEvent})
	_, err = c.commit(maintenanceCaller)
	if isConflict(err) {
		// The next round of maintenance tries again.
		return nil
	}
	if err != nil {
		return err
	}

	s.config.Log.Info("role catalog updated", "from", current.Number(), "to", next.Number())
	return nil
}

// updatedCatalog returns the catalog that replaces the current one.
func (c *change) updatedCatalog(current *catalog.Catalog) (*catalog.Catalog, error) {
	used, err := catalogUseAt(c.ctx, c.view)
	if err != nil {
		return nil, err
	}
	keep := catalog.InUse{Kinds: slices.Sorted(maps.Keys(used.kinds)), Permissions: usedPermissions(c.view, current)}
	for _, r := range current.Roles() {
		if _, granted := used.relations[catalog.RelationOf(r.ID)]; granted {
			keep.Roles = append(keep.Roles, r.ID)
		}
	}
	return current.Update(keep)
}
