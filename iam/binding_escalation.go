package iam

import (
	"slices"

	"github.com/pemba-authz/pemba/tuple"
)

// authorizeGrant checks that the caller may grant the role r on a resource. It assumes that the caller may
// change the resource's bindings, and adds three rules:
//
//   - Only owners may grant an owner role.
//   - If a custom role contains permissions that are reserved for owners, the caller must hold those
//     permissions.
//   - With Config.Strict, callers may grant only permissions that they hold themselves.
func (c *change) authorizeGrant(r *Role, resource Resource) error {
	if r.owner {
		return c.require(r.ID, resource)
	}
	if err := c.requireOwnerPermissions(r, resource); err != nil {
		return err
	}
	if !c.s.config.Strict {
		return nil
	}
	// A caller who has the role, or a role that includes it, holds every permission that it grants.
	if ok, err := c.callerHas(r.ID, resource); err != nil || ok {
		return err
	}
	return c.requireAllPermissions(r.Permissions, resource)
}

// restrictedRole returns the role with this ID if authorizeGrant restricts who can grant it. It
// returns nil if anybody who may change bindings can grant the role.
func (c *change) restrictedRole(id string) (*Role, error) {
	r, err := c.roleAt(id)
	if err != nil || r == nil || r.owner || c.s.config.Strict {
		return r, err
	}
	cat, err := c.s.catalogAt(c.view)
	if err != nil || r.OrganizationID == "" || !slices.ContainsFunc(cat.OwnersOnly(), r.hasPermission) {
		return nil, err
	}
	return r, nil
}

// requireOwnerPermissions checks that the caller holds every owner-only permission in a custom role. Owners
// may put such permissions into a custom role, but other administrators must not be able to grant that role.
func (c *change) requireOwnerPermissions(r *Role, resource Resource) error {
	if r.OrganizationID == "" {
		return nil
	}
	cat, err := c.s.catalogAt(c.view)
	if err != nil {
		return err
	}
	for _, p := range cat.OwnersOnly() {
		if r.hasPermission(p) {
			if err := c.require(p, resource); err != nil {
				return err
			}
		}
	}
	return nil
}

// requireAllPermissions checks that the caller has all the given permissions on a resource. The list can be
// long, so it examines the caller's bindings instead of asking the engine about each permission. The result
// is the same, because the engine's schema is generated from the same roles.
func (c *change) requireAllPermissions(permissions []string, resource Resource) error {
	bindings, err := c.callerBindings(resource)
	if err != nil {
		return err
	}
	roles := map[string]*Role{}
	for _, p := range permissions {
		var granting *effectiveBinding
		for i := range bindings {
			r, ok := roles[bindings[i].RoleID]
			if !ok {
				if r, err = c.roleAt(bindings[i].RoleID); err != nil {
					return err
				}
				roles[bindings[i].RoleID] = r
			}
			if r != nil && r.hasPermission(p) {
				granting = &bindings[i]
				break
			}
		}
		if granting == nil {
			return denied(c.caller.Subject, p, resource)
		}
		c.requireTuples(granting.keys)
	}
	return nil
}

func (c *change) requireTuples(keys []tuple.Key) {
	for _, k := range keys {
		c.requireTuple(k)
	}
}

// callerBindings returns the bindings that apply to the caller on a resource.
func (c *change) callerBindings(resource Resource) ([]effectiveBinding, error) {
	m, err := c.s.memberships(c.view, c.caller.Subject)
	if err != nil {
		return nil, err
	}
	path, err := pathOf(c.view, resource)
	if err != nil {
		return nil, err
	}
	return slices.Collect(m.effectiveBindings(c.view, path)), nil
}
