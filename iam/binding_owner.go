package iam

import (
	"fmt"
	"iter"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// The owner roles. They permit everything on a cloud or an organization, and only owners can grant or revoke
// them.
const (
	CloudOwner        = "resource-manager.clouds.owner"
	OrganizationOwner = "organization-manager.organizations.owner"
)

// ownerRoleOf returns the owner role for a kind of resource, or "" if resources of that kind need no owner.
func ownerRoleOf(kind string) string {
	switch kind {
	case CloudKind:
		return CloudOwner
	case OrganizationKind:
		return OrganizationOwner
	}
	return ""
}

// keepOwners returns an error if removing the given bindings would leave a cloud or an organization without
// an owner. An owner is a user or service account that has a direct binding and can authenticate. Groups do
// not count, because they may be empty.
//
// keepOwners picks one remaining owner and makes the commit fail if that owner is removed in the meantime.
// This keeps two concurrent changes from removing the last two owners.
func (c *change) keepOwners(gone []BindingAt) error {
	removed := map[BindingAt]bool{}
	for _, b := range gone {
		removed[b] = true
	}
	checked := map[Resource]bool{}
	for _, b := range gone {
		if b.RoleID != ownerRoleOf(b.Resource.Kind) || checked[b.Resource] {
			continue
		}
		checked[b.Resource] = true
		if err := c.keepOwner(b.Resource, b.RoleID, removed); err != nil {
			return err
		}
	}
	return nil
}

// keepOwner looks for an owner that the resource will still have after the change. It first examines the
// bindings that the change adds, and then the stored bindings that the change does not remove.
func (c *change) keepOwner(resource Resource, role string, removed map[BindingAt]bool) error {
	for _, u := range c.write.Updates {
		if u.Op == authz.Delete || u.Tuple.Object != resource.object() || u.Tuple.Relation != catalog.RelationOf(role) {
			continue
		}
		if b := bindingOf(u.Tuple); c.canOwn(b.Subject, resource) {
			return nil
		}
	}
	o := resource.object()
	for t := range c.view.Tuples(tuple.Filter{Type: o.Type, ID: o.ID, Relation: catalog.RelationOf(role)}) {
		b := bindingOf(t)
		if removed[b] || !c.canOwn(b.Subject, resource) {
			continue
		}
		c.requireTuple(t.Key())
		return nil
	}
	return newError(apierr.LastOwner, fmt.Sprintf("%s would have no owner", resource), "grant "+role+" to another subject first")
}

// canOwn reports whether a subject is eligible to count as an owner of a resource. It must be a user or
// service account that belongs to the resource's organization, can authenticate, and has no expiry time. If
// the subject is eligible, the commit fails if that changes in the meantime.
//
// An owner binding alone is not enough, because the bindings of a user who has left the organization are
// removed with a delay.
func (c *change) canOwn(who Subject, resource Resource) bool {
	key := userKey(who.ID)
	switch who.Type {
	case ServiceAccount:
		key = accountKey(who.ID)
	case UserAccount, FederatedUser:
		// key already refers to the user's record.
	default:
		return false
	}
	top, _, err := organizationAbove(c.view, resource)
	if err != nil {
		return false
	}
	belongs, err := c.belongsTo(who, top.ID)
	_, suspendedOrExpiring := c.view.Record(disabledKey(who.ID))
	if err != nil || !belongs || suspendedOrExpiring {
		return false
	}
	if f, err := c.federationOf(who); err != nil || (f != nil && f.Deleting) {
		return false
	}
	for _, k := range []string{key, disabledKey(who.ID)} {
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: k})
	}
	return true
}

// keepOwnersWithout returns an error if removing the given subject would leave a cloud or an organization
// without an owner.
func (c *change) keepOwnersWithout(who Subject) error {
	return c.keepOwners(slices.Collect(ownerBindings(c.view, who)))
}

// ownerBindings yields a subject's direct owner bindings on clouds and organizations.
func ownerBindings(v *authz.ReservedView, who Subject) iter.Seq[BindingAt] {
	return func(yield func(BindingAt) bool) {
		for _, role := range []string{CloudOwner, OrganizationOwner} {
			f := grantedTo(who)
			f.Relation = catalog.RelationOf(role)
			for t := range v.Tuples(f) {
				if !yield(bindingOf(t)) {
					return
				}
			}
		}
	}
}

// authorizeActAs returns an error unless the caller may act as a service account or a user. Every operation
// that gives somebody the account's access calls it, such as creating a key, running a resource as the
// account, reactivating it, or changing how users sign in. Operations that only revoke access do not call it,
// because they are needed to stop an attack.
//
// The rules are:
//
//   - A token obtained by impersonation is always rejected, because a key created with it would stay valid
//     after the token is revoked.
//   - If the account has scopes, the caller must be an operator, even if the caller is that account.
//   - Otherwise, accounts and users may act as themselves.
//   - If the account may register a service's resources, the caller must be allowed to register them too.
//   - If the account or one of its groups has an owner role, or permissions reserved for owners, the caller
//     must have the same role or permissions.
//   - With Config.Strict, the caller must have every permission of the account and its groups.
func (c *change) authorizeActAs(account Subject) error {
	if err := c.requireNoImpersonation(account.String()); err != nil {
		return err
	}
	if err := c.requireOperatorForScopes(account); err != nil {
		return err
	}
	if account == c.caller.Subject {
		return nil
	}
	if account.Type == ServiceAccount { // users cannot be registrars
		if err := c.requireRegistrarPrivilegesOf(account); err != nil {
			return err
		}
	}
	return c.eachIdentity(account, c.authorizeGrantRolesOf)
}

// requireNoImpersonation rejects a caller whose token was obtained by impersonation. The target is the
// account that the caller tried to act as, and is used in the error.
func (c *change) requireNoImpersonation(target string) error {
	if c.caller.Impersonator == (Subject{}) {
		return nil
	}
	return &Error{
		Reason: apierr.DelegationNotAllowed,
		Detail: apierr.Case("impersonation_chain"),
		Value:  target,
		Message: fmt.Sprintf("the token for %s was created by %s through impersonation, and such tokens cannot create credentials or act as other accounts",
			c.caller.Subject, c.caller.Impersonator),
		Fix: fmt.Sprintf("use a token that %s created itself", c.caller.Impersonator),
	}
}

// requireOwnerRolesOf returns an error unless the caller owns every cloud and organization that
// an account owns, whether directly or through a group.
func (c *change) requireOwnerRolesOf(account Subject) error {
	if account == c.caller.Subject {
		return nil
	}
	return c.eachIdentity(account, func(who Subject) error {
		for b := range ownerBindings(c.view, who) {
			if err := c.require(b.RoleID, b.Resource); err != nil {
				return err
			}
		}
		return nil
	})
}

// eachIdentity calls the function for an account or user, and then for each group that it belongs to. It
// skips the public groups, because the caller already has their roles.
func (c *change) eachIdentity(account Subject, do func(who Subject) error) error {
	if err := do(account); err != nil {
		return err
	}
	for g := range c.view.Tuples(membershipsOf(account.tuple())) {
		if err := do(Subject{GroupSubject, g.Object.ID}); err != nil {
			return err
		}
	}
	implied, err := c.s.systemGroups(c.view, account)
	if err != nil {
		return err
	}
	for _, g := range implied {
		if g == allUsers || g == authenticated {
			continue
		}
		if err := do(subjectOf(g)); err != nil {
			return err
		}
	}
	return nil
}
