package iam

import (
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// The permissions of custom roles are indexed by tuples of the form iam.role:ROLE#grants@iam.permission:NAME.
// A role has one such tuple for each of its permissions. It has one more in which NAME is the role's own ID,
// because a check can ask for a role as well as a permission.
const (
	grantsRelation = "grants"
	permissionType = "iam.permission"
)

var grantsShape = authz.Shape{Type: roleType, Relation: grantsRelation, SubjectType: permissionType}

func grantsTuple(role, name string) tuple.Tuple {
	return tuple.Tuple{Object: tuple.Object{Type: roleType, ID: role}, Relation: grantsRelation, Subject: tuple.Subject{Type: permissionType, ID: name}}
}

// rolesOf returns the object whose tuples list the custom roles of an organization.
func rolesOf(organization string) tuple.Object {
	return tuple.Object{Type: expiryType, ID: "roles/" + organization}
}

// listEntry returns the tuple that adds a custom role to the list of its organization.
func (r *Role) listEntry() tuple.Tuple {
	return tuple.Tuple{Object: rolesOf(r.OrganizationID), Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: r.ID}}
}

// customRoleIDs returns the IDs of an organization's custom roles, newest first.
func customRoleIDs(ctx context.Context, v *authz.ReservedView, organization string) (ids []string, err error) {
	err = scan(ctx, v, entriesOf(rolesOf(organization)), func(t tuple.Tuple) { ids = append(ids, t.Subject.ID) })
	return ids, err
}

// grantingRoles returns a filter that selects one tuple for each custom role that has a permission.
func grantingRoles(permission string) tuple.Filter {
	return tuple.Filter{Type: roleType, Relation: grantsRelation, SubjectType: permissionType, SubjectID: permission}
}

// roleWithPermission returns the ID of some custom role that has the given permission. It searches all
// organizations.
func roleWithPermission(v *authz.ReservedView, permission string) (id string, found bool) {
	for t := range v.Tuples(grantingRoles(permission)) {
		return t.Object.ID, true
	}
	return "", false
}

// usedPermissions returns the catalog's permissions that are used in custom roles.
func usedPermissions(v *authz.ReservedView, c *catalog.Catalog) []string {
	return slices.DeleteFunc(slices.Clone(c.Permissions()), func(permission string) bool {
		_, isUsed := roleWithPermission(v, permission)
		return !isUsed
	})
}

// requireRemovedPermissionsUnused checks that a catalog update does not remove a permission that a custom
// role uses. It makes the commit fail if a custom role gains a removed permission in the meantime.
func (c *change) requireRemovedPermissionsUnused(current, next *catalog.Catalog) error {
	var requirements []authz.Requirement
	for _, p := range current.Permissions() {
		if next.HasPermission(p) {
			continue
		}
		if id, isUsed := roleWithPermission(c.view, p); isUsed {
			return detailedError(apierr.ResourceInUse, apierr.ResourceType("permission"),
				fmt.Sprintf("the catalog lacks permission %s, which custom role %s has", p, id),
				"keep it, or remove it from the role first")
		}
		requirements = append(requirements, authz.Requirement{Kind: authz.NoTuple, Filter: grantingRoles(p)})
	}
	if len(c.write.Require)+len(requirements) > maxRequirements {
		// There are too many removed permissions to add a requirement for each. Instead, fail if any custom
		// role gains any permission. This is only a fallback, because a single busy organization could make
		// it fail repeatedly.
		requirements = []authz.Requirement{{Kind: authz.RecordUnchanged, Record: roleEditsKey}}
	}
	c.write.Require = append(c.write.Require, requirements...)
	return nil
}

// roleEditsKey is the key of a counter that is incremented whenever permissions are added to any custom role.
const roleEditsKey = "custom-role-edits"
