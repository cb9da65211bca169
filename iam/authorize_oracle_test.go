package iam

import (
	"slices"
	"time"

	"github.com/pemba-authz/pemba/iam/catalog"
)

// oracle is a naive reference implementation. It computes access directly from the bindings and
// the catalog's roles, without tuples, schemas or the engine.
type oracle struct {
	catalog  *catalog.Catalog
	parents  map[Resource]Resource
	bindings map[BindingAt]bool
	// expired holds the time at which a binding has expired. Its keys have no expiry.
	expired map[BindingAt]int64
	// members, users and custom are keyed by the ID of a group, a user and a custom role. The values
	// of custom are the role's permissions.
	members map[string]map[Subject]bool
	users   map[string]User
	custom  map[string][]string
}

func newOracle(c *catalog.Catalog) *oracle {
	return &oracle{
		catalog: c, parents: map[Resource]Resource{}, bindings: map[BindingAt]bool{}, expired: map[BindingAt]int64{},
		members: map[string]map[Subject]bool{}, users: map[string]User{}, custom: map[string][]string{},
	}
}

// stored returns the binding that equals b except for its expiry.
func (o *oracle) stored(b BindingAt) (BindingAt, bool) {
	for old := range o.bindings {
		if old.Resource == b.Resource && old.RoleID == b.RoleID && old.Subject == b.Subject {
			return old, true
		}
	}
	return BindingAt{}, false
}

// revoke removes a binding, and forgets that it has expired.
func (o *oracle) revoke(b BindingAt) {
	old, _ := o.stored(b)
	delete(o.bindings, old)
	b.ExpiresAt = 0
	delete(o.expired, b)
}

// bind adds a binding. If b has no expiry, an existing binding keeps its expiry.
func (o *oracle) bind(b BindingAt) {
	if _, exists := o.stored(b); !exists || b.ExpiresAt != 0 {
		o.revoke(b)
		o.bindings[b] = true
	}
}

// replace sets the bindings of a resource at the time now. It does not restore a binding that expired within
// the last day. It removes the bindings that are not wanted, including expired ones.
func (o *oracle) replace(on Resource, wanted []Binding, now int64) {
	for old := range o.bindings {
		if old.Resource == on && !slices.ContainsFunc(wanted, func(b Binding) bool { return b.RoleID == old.RoleID && b.Subject == old.Subject }) {
			o.revoke(old)
		}
	}
	for old := range o.expired {
		if old.Resource == on && !slices.Contains(wanted, old.Binding) {
			o.revoke(old)
		}
	}
	for _, b := range wanted {
		if now >= o.expired[BindingAt{on, b}]+int64(24*time.Hour) {
			o.bind(BindingAt{on, b})
		}
	}
}

// expire removes the bindings that have expired by now.
func (o *oracle) expire(now int64) {
	for b := range o.bindings {
		if b.ExpiresAt != 0 && b.ExpiresAt <= now {
			o.revoke(b)
			o.expired[BindingAt{b.Resource, Binding{RoleID: b.RoleID, Subject: b.Subject}}] = b.ExpiresAt
		}
	}
}

// permissionsOf returns the permissions of a predefined or custom role.
func (o *oracle) permissionsOf(role string) []string {
	if r, ok := o.catalog.Role(role); ok {
		return r.Permissions
	}
	return o.custom[role]
}

// grantingBindings returns the bindings that give a subject a permission or role.
func (o *oracle) grantingBindings(who Subject, name string, on Resource) []BindingAt {
	var out []BindingAt
	for b := range o.bindings {
		if o.isAtOrBelow(on, b.Resource) && o.isIn(who, b.Subject) && o.gives(b.RoleID, name) {
			out = append(out, b)
		}
	}
	return out
}

func (o *oracle) isAtOrBelow(r, above Resource) bool {
	for ; r != (Resource{}); r = o.parents[r] {
		if r == above {
			return true
		}
	}
	return false
}

// isIn reports whether a binding for the subject named also applies to the subject who.
func (o *oracle) isIn(who, named Subject) bool {
	switch {
	case named == who, named == Subject{System, AllUsers}:
		return true
	case who == Subject{} || who == Subject{System, AllUsers}:
		return false
	case named == Subject{System, AllAuthenticatedUsers}:
		return true
	case named.Type == GroupSubject:
		return o.members[named.ID][who]
	case named.Type != System || (who.Type != UserAccount && who.Type != FederatedUser):
		return false
	}
	of, id, _ := named.systemGroup()
	if of == "organization" {
		return slices.Contains(o.users[who.ID].Organizations, id)
	}
	return o.users[who.ID].FederationID == id
}

// gives reports whether holding role gives a subject the permission or role called name.
func (o *oracle) gives(role, name string) bool {
	if role == name || slices.Contains(o.custom[role], name) {
		return true
	}
	r, ok := o.catalog.Role(role)
	if !ok {
		return false
	}
	for _, included := range r.Includes {
		if o.gives(included, name) {
			return true
		}
	}
	return slices.Contains(r.Permissions, name)
}
