package iam

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
)

// maxRoleID is the maximum length of a role's ID, in bytes.
const maxRoleID = 64

// Role is a role of the catalog or a custom role of an organization.
type Role struct {
	ID             string `json:"id"`
	OrganizationID string `json:"organizationId,omitempty"`
	// Name is set only for custom roles. It is unique within the organization.
	Name        string `json:"name,omitempty"`
	Description string `json:"description,omitempty"`
	CreatedAt   int64  `json:"createdAt,omitempty"` // Unix nanoseconds
	// Permissions is the sorted list of all permissions that the role grants. It is shared and
	// must not be modified.
	Permissions []string `json:"permissions,omitempty"`
	Includes    []string `json:"-"`
	// Kinds lists the kinds of resources on which the role can be granted. Nil means all kinds.
	Kinds []string `json:"-"`

	// owner marks an owner role, which only its holders may grant and revoke.
	owner bool
}

func (r *Role) resource() Resource { return Resource{RoleKind, r.ID} }

// hasPermission reports whether the role grants a permission.
func (r *Role) hasPermission(permission string) bool {
	_, ok := slices.BinarySearch(r.Permissions, permission)
	return ok
}

// isGrantableOn reports whether the role can be granted on a kind of resource.
func (r *Role) isGrantableOn(kind string) bool {
	if r.Kinds == nil {
		return true
	}
	_, ok := slices.BinarySearch(r.Kinds, kind)
	return ok
}

func shippedRole(r *catalog.Role) *Role {
	return &Role{ID: r.ID, Description: r.Description, Permissions: r.Permissions, Includes: r.Includes, Kinds: r.Kinds, owner: r.Owner}
}

// roleAt returns a role at a view, or nil if it does not exist.
func (s *Service) roleAt(v *authz.ReservedView, id string) (*Role, error) {
	c, err := s.catalogAt(v)
	if err != nil {
		return nil, err
	}
	if r, ok := c.Role(id); ok {
		return shippedRole(r), nil
	}
	var r Role
	if found, err := load(v, roleKey(id), &r); err != nil || !found {
		return nil, err
	}
	return &r, nil
}

// RoleFilter selects roles. Its zero value selects all.
type RoleFilter struct {
	// Name matches a role's ID or a custom role's name.
	Name string
	// OrganizationID selects only the custom roles of this organization.
	OrganizationID string
	// PredefinedOnly selects only the predefined roles of the catalog.
	PredefinedOnly bool
}

func (f *RoleFilter) selects(r *Role) bool {
	switch {
	case f.Name != "" && f.Name != r.ID && f.Name != r.Name:
		return false
	case f.OrganizationID != "":
		return r.OrganizationID == f.OrganizationID
	}
	return !f.PredefinedOnly || r.OrganizationID == ""
}

// Role returns a role. Every caller may get the catalog's roles; for a custom role
// the caller needs permission to get its organization.
func (s *Service) Role(ctx context.Context, call *Call, id string) (*Role, error) {
	if id == "" || len(id) > maxRoleID {
		return nil, invalid("role_id", id, "invalid role ID", "use a role from \"pemba iam role list\"")
	}
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	r, err := s.roleAt(v, id)
	if err != nil || r == nil {
		return nil, orNotFound(err, Resource{RoleKind, id})
	}
	if r.OrganizationID == "" {
		return r, nil
	}
	// Hide the role's existence from callers who cannot read its organization.
	ok, err := caller.allows(ctx, v, getOrganization, Resource{OrganizationKind, r.OrganizationID})
	if err != nil || !ok {
		return nil, orNotFound(err, Resource{RoleKind, id})
	}
	return r, nil
}

const getOrganization = "organization-manager.organizations.get"

// Roles lists the roles that match f. The predefined roles come first, sorted by ID. The custom roles follow,
// sorted by name. Custom roles are listed only for organizations that the caller belongs to and may read.
func (s *Service) Roles(ctx context.Context, call *Call, f RoleFilter, p Page) ([]*Role, string, error) {
	shipped := ""
	if f.PredefinedOnly {
		shipped = "shipped"
	}
	l, err := s.list(ctx, call, p, "roles "+strings.Join([]string{f.Name, f.OrganizationID, shipped}, " "))
	if err != nil {
		return nil, "", err
	}
	if f.OrganizationID != "" {
		if err := l.requirePermission(ctx, getOrganization, Resource{OrganizationKind, f.OrganizationID}); err != nil {
			return nil, "", err
		}
	}

	c, err := s.catalogAt(l.view)
	if err != nil {
		return nil, "", err
	}
	var all []*Role
	for _, r := range c.Roles() {
		if role := shippedRole(r); f.selects(role) {
			all = append(all, role)
		}
	}

	if !f.PredefinedOnly {
		custom, err := l.customRoles(ctx, &f)
		if err != nil {
			return nil, "", err
		}
		all = append(all, custom...)
	}

	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// customRoles returns the custom roles that match f and that the caller may read.
func (l *listing) customRoles(ctx context.Context, f *RoleFilter) ([]*Role, error) {
	organizations := []string{f.OrganizationID}
	if f.OrganizationID == "" {
		var err error
		organizations, err = organizationsOfSubject(l.view, l.caller.Subject)
		if err != nil {
			return nil, err
		}
	}

	var out []*Role
	for _, organization := range organizations {
		canGet, err := l.caller.allows(ctx, l.current, getOrganization, Resource{OrganizationKind, organization})
		if err != nil {
			return nil, err
		}
		if !canGet {
			continue
		}

		ids, err := customRoleIDs(ctx, l.view, organization)
		if err != nil {
			return nil, err
		}
		for _, id := range ids {
			if err := authz.Yield(ctx); err != nil {
				return nil, err
			}
			r, err := l.s.roleAt(l.view, id)
			if err != nil {
				return nil, err
			}
			if r != nil && f.selects(r) {
				out = append(out, r)
			}
		}
	}

	slices.SortFunc(out, func(a, b *Role) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return out, nil
}
