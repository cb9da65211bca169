package iam

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// Limits of custom roles. All custom roles are part of the one schema of the IAM,
// which is recompiled whenever one changes; a schema that is too large would disable
// the IAM.
const (
	// MaxCustomRoles limits the custom roles of one organization.
	MaxCustomRoles = 2000
	// maxAllCustomRoles limits the custom roles of all organizations together.
	maxAllCustomRoles = 5000
	// MaxRolePermissions limits the permissions of one custom role.
	MaxRolePermissions = 1000

	// maxAllGrants limits the total number of permissions in all custom roles.
	maxAllGrants = catalogue.MaxCustomGrants
	// maxOrganizationGrants limits that total within one organization.
	maxOrganizationGrants = maxAllGrants / 4
)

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
	r := Role{OrganizationID: organizationID, Name: name, Description: description}
	if err := r.check(); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "CreateRole", "Create role", func(c *change) error {
		organization := Resource{OrganizationKind, organizationID}
		if _, err := c.activeOrganization(organizationID); err != nil {
			return err
		}
		if err := c.require("iam.roles.create", organization); err != nil {
			return err
		}
		created := r
		created.ID = credential.NewID(roleIDPrefix)
		created.CreatedAt = c.view.Time
		if err := c.setPermissions(&created, permissions); err != nil {
			return err
		}
		if err := c.claimName(organization, RoleKind, name, created.ID); err != nil {
			return err
		}
		if err := c.addRoleID(&created); err != nil {
			return err
		}
		c.putRole(&created)
		return nil
	})
}

// UpdateRole changes a custom role for everybody who holds it. Callers may add only
// permissions that they have on the organization.
func (s *Service) UpdateRole(ctx context.Context, call *Call, u RoleUpdate) (*Operation, error) {
	update := Role{Name: u.Name, Description: u.Description}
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
	op, err := s.change(ctx, call, "DeleteRole", "Delete role", func(c *change) error {
		r, organization, err := c.customRole(id, "iam.roles.delete")
		if err != nil {
			return err
		}
		ids, err := c.customRoleIDs()
		if err != nil {
			return err
		}
		if _, err := c.countRoles(organization.ID, -1); err != nil {
			return err
		}
		if err := c.countGrants(-len(r.Permissions)); err != nil {
			return err
		}
		c.releaseName(organization, RoleKind, r.Name)
		c.drop(roleKey(id))
		c.put(customRolesKey, slices.DeleteFunc(ids, func(other string) bool { return other == id }))
		c.write.WriteSchema = true
		c.write.Revokes = true
		c.write.RemovedRelations = append(c.write.RemovedRelations, authz.Relation{Type: resourceType, Name: catalogue.RelationOf(id)})
		c.op.Resource = r.resource()
		c.op.Parent = organization
		c.op.Above = []Resource{organization}
		return nil
	})
	if isSchemaInUse(err) {
		return nil, newError(apierr.RoleInUse, fmt.Sprintf("role %s still has access bindings", id),
			"remove its access bindings first; \"pemba iam binding list\" shows those of a resource")
	}
	return op, err
}

// check validates the name and the description of a new role.
func (r *Role) check() error {
	if err := checkName(r.Name); err != nil {
		return err
	}
	return checkDescription(r.Description)
}

// checkUpdate validates the new values of a role. An empty name means that the name stays.
func (r *Role) checkUpdate() error {
	if r.Name == "" {
		return checkDescription(r.Description)
	}
	return r.check()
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

// putRole writes a custom role, has the schema regenerated, and makes the role the result of the
// operation.
func (c *change) putRole(r *Role) {
	c.put(roleKey(r.ID), r)
	c.write.WriteSchema = true
	c.op.Resource = r.resource()
	c.op.Parent = Resource{OrganizationKind, r.OrganizationID}
	c.op.Role = r
}

// customRoleIDs returns the IDs of all custom roles and requires that they are
// unchanged at commit.
func (c *change) customRoleIDs() (ids []string, err error) {
	_, err = c.load(customRolesKey, &ids)
	return ids, err
}

// addRoleID adds a new role to the list of all custom roles.
func (c *change) addRoleID(r *Role) error {
	ids, err := c.customRoleIDs()
	if err != nil {
		return err
	}
	if len(ids) >= maxAllCustomRoles {
		return tooManyRoles("all organizations", maxAllCustomRoles)
	}
	n, err := c.countRoles(r.OrganizationID, 1)
	if err != nil {
		return err
	}
	if n > MaxCustomRoles {
		return tooManyRoles("the organization "+r.OrganizationID, MaxCustomRoles)
	}
	c.put(customRolesKey, append(ids, r.ID))
	return nil
}

// roleCountKey returns the key of the record that counts an organization's custom roles.
func roleCountKey(organization string) string { return "custom-roles/" + organization }

// countRoles adds delta to the number of an organization's custom roles and returns the sum.
func (c *change) countRoles(organization string, delta int) (n int, err error) {
	key := roleCountKey(organization)
	if _, err := c.load(key, &n); err != nil {
		return 0, err
	}
	n += delta
	c.put(key, n)
	return n, nil
}

func tooManyRoles(where string, limit int) *Error {
	return &Error{Reason: apierr.TooManyRoles,
		Message: fmt.Sprintf("%s can have at most %d custom roles", where, limit), Fix: "delete unused roles",
		Err: &LimitError{Name: "iam.roles.count", Limit: int64(limit), Usage: int64(limit), Required: int64(limit) + 1}}
}

// setPermissions sets the permissions of r. New permissions must be in the catalogue, and
// the caller must have them on the organization.
func (c *change) setPermissions(r *Role, permissions []string) error {
	if len(permissions) == 0 || len(permissions) > MaxRolePermissions {
		return invalid(FieldPermissions, "", fmt.Sprintf("a role must have 1 to %d permissions", MaxRolePermissions), "correct the list, or create several roles")
	}
	cat, err := c.s.catalogueAt(c.view)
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
			return invalid(FieldPermissions, p, "unknown permission", "use permissions of predefined roles; \"pemba iam roles get\" shows them")
		}
		added = append(added, p)
	}
	if err := c.requireAllPermissions(added, Resource{OrganizationKind, r.OrganizationID}); err != nil {
		return err
	}
	oldCount := len(r.Permissions)
	if len(sorted) > oldCount {
		if err := c.checkOrganizationGrants(r.OrganizationID, len(sorted)-oldCount); err != nil {
			return err
		}
	}
	r.Permissions = sorted
	c.write.Revokes = len(added) == 0
	return c.countGrants(len(sorted) - oldCount)
}

// checkOrganizationGrants returns an error if adding this many permissions would take an
// organization's custom roles over maxOrganizationGrants. It adds no requirements to the commit,
// because countGrants already detects concurrent changes of any role's permissions.
func (c *change) checkOrganizationGrants(organization string, added int) error {
	var all int
	// If all organizations together stay within the limit, the roles need not be read.
	if _, err := load(c.view, grantCountKey, &all); err != nil || all+added <= maxOrganizationGrants {
		return err
	}
	var ids []string
	if _, err := load(c.view, customRolesKey, &ids); err != nil {
		return err
	}
	n := added
	for _, id := range ids {
		var r Role
		if _, err := load(c.view, roleKey(id), &r); err != nil {
			return err
		}
		if r.OrganizationID == organization {
			n += len(r.Permissions)
		}
	}
	if n <= maxOrganizationGrants {
		return nil
	}
	return &Error{Reason: apierr.TooManyGrants,
		Message: fmt.Sprintf("the custom roles of the organization %s together would have %d permissions; the limit is %d", organization, n, maxOrganizationGrants),
		Fix:     "delete unused roles, or use predefined roles",
		Err:     &LimitError{Name: "iam.rolePermissions.count", Limit: maxOrganizationGrants, Usage: int64(n - added), Required: int64(n)}}
}

// grantCountKey is the key of the record that counts the permissions in all custom roles.
const grantCountKey = "custom-grants"

// countGrants adds delta to the number of permissions in all custom roles. It rejects an
// increase beyond maxAllGrants.
func (c *change) countGrants(delta int) error {
	var n int
	if _, err := c.load(grantCountKey, &n); err != nil {
		return err
	}
	n += delta
	if delta > 0 && n > maxAllGrants {
		return &Error{Reason: apierr.TooManyGrants,
			Message: fmt.Sprintf("all custom roles together would have %d permissions; the limit is %d", n, maxAllGrants),
			Fix:     "delete unused roles, or use predefined roles",
			Err:     &LimitError{Name: "iam.rolePermissions.count", Limit: maxAllGrants, Usage: int64(n - delta), Required: int64(n)}}
	}
	c.put(grantCountKey, n)
	return nil
}

// isSchemaInUse reports whether a change failed because it removes a relation from the schema
// that stored tuples still use.
func isSchemaInUse(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Reason == apierr.SchemaOrphansTuples
}
