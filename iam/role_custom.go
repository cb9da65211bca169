package iam

import (
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Limits on custom roles. They apply to each organization separately.
const (
	// MaxCustomRoles limits the custom roles of one organization.
	MaxCustomRoles = 2000
	// MaxRolePermissions limits the permissions of one custom role.
	MaxRolePermissions = maxRequestItems
	// maxOrganizationGrants limits the total number of permissions in the custom roles of one organization.
	maxOrganizationGrants = 50_000
)

// roleTotals is a record that counts an organization's custom roles and their permissions. It is rewritten
// whenever a role is created, deleted or given different permissions. A transaction can therefore detect a
// concurrent change to any of the roles by watching this one record. See change.roleAt.
type roleTotals struct {
	Roles       int `json:"roles"`
	Permissions int `json:"permissions"`
	// Operation is the ID of the last operation that wrote the record. It ensures that every write changes
	// the value, even if the counts stay the same.
	Operation string `json:"operation"`
}

func roleTotalsKey(organization string) string { return "custom-roles/" + organization }

// FieldPermissions is a field of RoleUpdate.
const FieldPermissions = "permissions"

// RoleUpdate changes the named fields of a custom role.
type RoleUpdate struct {
	ID          string
	Name        string
	Description string
	Permissions []string
	// Fields selects what to change: FieldName, FieldDescription or FieldPermissions.
	Fields []string
}

// CreateRole creates a custom role in an organization. The role may contain only permissions
// that the caller has on that organization.
func (s *Service) CreateRole(ctx context.Context, call *Call, organizationID, name, description string, permissions []string) (*Operation, error) {
	if err := checkID("organization_id", organizationID); err != nil {
		return nil, err
	}
	about := About{Name: name, Description: description}
	if err := about.check(); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "CreateRole", "Create role", func(c *change) error {
		organization := Resource{OrganizationKind, organizationID}
		if err := c.authorizeCreate("iam.roles.create", organization); err != nil {
			return err
		}
		id := credential.NewID(catalog.CustomRolePrefix)
		created := Role{ID: id, OrganizationID: organizationID, Name: name, Description: description, CreatedAt: c.view.Time}
		if err := c.setPermissions(&created, permissions); err != nil {
			return err
		}
		if err := c.claimName(organization, RoleKind, name, created.ID); err != nil {
			return err
		}
		c.add(created.listEntry())
		c.add(grantsTuple(created.ID, created.ID))
		c.putRole(&created)
		return nil
	})
}

// UpdateRole changes a custom role. The change affects everybody who holds the role. Callers may add only
// permissions that they have on the organization.
func (s *Service) UpdateRole(ctx context.Context, call *Call, u RoleUpdate) (*Operation, error) {
	update := About{Name: u.Name, Description: u.Description}
	if err := update.checkUpdate(); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "UpdateRole", "Update role", func(c *change) error {
		r, organization, err := c.customRole(u.ID, "iam.roles.update")
		if err != nil {
			return err
		}
		if slices.Contains(u.Fields, FieldName) && u.Name != "" {
			if err := c.rename(organization, RoleKind, r.Name, u.Name, r.ID); err != nil {
				return err
			}
			r.Name = u.Name
		}
		if slices.Contains(u.Fields, FieldDescription) {
			r.Description = u.Description
		}
		if slices.Contains(u.Fields, FieldPermissions) {
			if err := c.setPermissions(r, u.Permissions); err != nil {
				return err
			}
		}
		c.putRole(r)
		return nil
	})
}

// DeleteRole deletes a custom role. It fails while the role is granted to any
// subject.
func (s *Service) DeleteRole(ctx context.Context, call *Call, id string) (*Operation, error) {
	return s.change(ctx, call, "DeleteRole", "Delete role", func(c *change) error {
		r, organization, err := c.customRole(id, "iam.roles.delete")
		if err != nil {
			return err
		}
		for range c.view.Tuples(bindingsOfRole(id)) {
			return detailedError(apierr.ResourceInUse, apierr.ResourceRole, fmt.Sprintf("role %s still has access bindings", id),
				"remove its access bindings first; \"pemba iam binding list\" shows those of a resource")
		}
		if err := c.countRoles(organization.ID, -1, -len(r.Permissions)); err != nil {
			return err
		}
		c.dropRole(r)
		c.op.Resource = r.resource()
		c.op.Parent = organization
		c.op.Above = []Resource{organization}
		return nil
	})
}

// dropRole deletes a custom role. It makes the commit fail if any binding of the role still exists.
func (c *change) dropRole(r *Role) {
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.NoTuple, Filter: bindingsOfRole(r.ID)})
	c.releaseName(Resource{OrganizationKind, r.OrganizationID}, RoleKind, r.Name)
	c.drop(roleKey(r.ID))
	c.remove(r.listEntry())
	c.remove(grantsTuple(r.ID, r.ID))
	for _, p := range r.Permissions {
		c.remove(grantsTuple(r.ID, p))
	}
}

// customRole loads a custom role and returns it with its organization. It checks that the
// caller has the given permission on the organization.
func (c *change) customRole(id, permission string) (*Role, Resource, error) {
	if err := checkID("role_id", id); err != nil {
		return nil, Resource{}, err
	}
	var r Role
	found, err := c.load(roleKey(id), &r)
	organization := Resource{OrganizationKind, r.OrganizationID}
	if err != nil || !found {
		return nil, organization, orNotFound(err, Resource{RoleKind, id})
	}
	return &r, organization, c.require(permission, organization)
}

// putRole writes the record of a custom role, and makes the role the result of the operation.
func (c *change) putRole(r *Role) {
	c.put(roleKey(r.ID), r)
	c.op.Resource = r.resource()
	c.op.Parent = Resource{OrganizationKind, r.OrganizationID}
	c.op.Role = r
}

// roleAt is like Service.roleAt, but reads the change's view. For a custom role, it makes the commit fail if
// the role is deleted or its permissions change in the meantime. Predefined roles need no such requirement,
// because a catalog change always makes the commit fail.
func (c *change) roleAt(id string) (*Role, error) {
	r, err := c.s.roleAt(c.view, id)
	if err != nil || r == nil || r.OrganizationID == "" {
		return r, err
	}
	key := roleTotalsKey(r.OrganizationID)
	if !slices.ContainsFunc(c.write.Require, func(required authz.Requirement) bool { return required.Record == key }) {
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: key})
	}
	return r, nil
}

// countRoles adjusts an organization's role count and permission count by the given deltas. It rejects an
// increase that would exceed a limit.
func (c *change) countRoles(organization string, roles, permissions int) error {
	var before roleTotals
	if _, err := c.load(roleTotalsKey(organization), &before); err != nil {
		return err
	}

	after := roleTotals{Roles: before.Roles + roles, Permissions: before.Permissions + permissions, Operation: c.op.ID}
	if roles > 0 && after.Roles > MaxCustomRoles {
		return &Error{
			Reason:  apierr.QuotaExceeded,
			Detail:  apierr.LimitName("custom_roles"),
			Limit:   MaxCustomRoles,
			Message: fmt.Sprintf("the organization %s can have at most %d custom roles", organization, MaxCustomRoles),
			Fix:     "delete unused roles",
			Err:     &LimitError{Name: "iam.roles.count", Limit: MaxCustomRoles, Usage: int64(before.Roles), Required: int64(after.Roles)},
		}
	}
	if permissions > 0 && after.Permissions > maxOrganizationGrants {
		return &Error{
			Reason: apierr.QuotaExceeded,
			Detail: apierr.LimitName("custom_role_permissions"),
			Limit:  maxOrganizationGrants,
			Message: fmt.Sprintf("the custom roles of the organization %s together would have %d permissions; the limit is %d",
				organization, after.Permissions, maxOrganizationGrants),
			Fix: "delete unused roles, or use predefined roles",
			Err: &LimitError{Name: "iam.rolePermissions.count", Limit: maxOrganizationGrants, Usage: int64(before.Permissions), Required: int64(after.Permissions)},
		}
	}

	c.put(roleTotalsKey(organization), after)
	return nil
}

// setPermissions replaces the permissions of the custom role r, and updates the organization's totals. If r
// has no permissions yet, it is counted as a new role. Added permissions must be in the catalog, and the
// caller must hold them on the organization.
func (c *change) setPermissions(r *Role, permissions []string) error {
	if len(permissions) == 0 || len(permissions) > MaxRolePermissions {
		return invalid(FieldPermissions, "", fmt.Sprintf("a role must have 1 to %d permissions", MaxRolePermissions), "correct the list, or create several roles")
	}

	cat, err := c.s.catalogAt(c.view)
	if err != nil {
		return err
	}
	sorted := slices.Compact(slices.Sorted(slices.Values(permissions)))
	var added []string
	for _, p := range sorted {
		if r.hasPermission(p) {
			continue
		}
		if !cat.HasPermission(p) {
			return invalid(FieldPermissions, p, "unknown permission", "use permissions of predefined roles; \"pemba iam get role/ROLE\" shows them")
		}
		added = append(added, p)
	}
	if err := c.requireAllPermissions(added, Resource{OrganizationKind, r.OrganizationID}); err != nil {
		return err
	}

	newRoles := 0
	if len(r.Permissions) == 0 {
		newRoles = 1
	}
	if err := c.countRoles(r.OrganizationID, newRoles, len(sorted)-len(r.Permissions)); err != nil {
		return err
	}

	before := r.Permissions
	r.Permissions = sorted
	for _, p := range before {
		if !r.hasPermission(p) {
			c.remove(grantsTuple(r.ID, p))
		}
	}
	for _, p := range added {
		c.add(grantsTuple(r.ID, p))
	}
	if len(added) > 0 {
		c.write.Counts = append(c.write.Counts, authz.Count{Record: roleEditsKey, Add: 1})
	}
	return nil
}
