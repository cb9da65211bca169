package iam

import (
	"fmt"
	"iter"
	"slices"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	"github.com/pemba-authz/pemba/tuple"
)

// Roles of owners. They permit everything on a cloud or an organization, and only
// owners can grant or revoke them.
const (
	CloudOwner        = "resource-manager.clouds.owner"
	OrganizationOwner = "organization-manager.organizations.owner"
)

// ownerOf returns the owner's role for a kind of resource, or "" if resources of
// that kind need no owner.
func ownerOf(kind string) string {
	switch kind {
	case CloudKind:
		return CloudOwner
	case OrganizationKind:
		return OrganizationOwner
	}
	return ""
}

// keepOwners refuses a change that would leave a cloud or an organization without an
// owner. gone are the bindings that the change removes. Only users and service
// accounts with a direct binding who can authenticate count as owners; groups do
// not, because they may be empty. The commit requires one remaining owner to still
// be one, so two concurrent changes cannot remove the last two owners.
func (c *change) keepOwners(gone []BindingAt) error {
	going := map[BindingAt]bool{}
	for _, b := range gone {
		going[b] = true
	}
	kept := map[Resource]bool{}
	for _, b := range gone {
		if b.RoleID != ownerOf(b.Resource.Kind) || kept[b.Resource] {
			continue
		}
		kept[b.Resource] = true
		if err := c.keepOwner(b.Resource, b.RoleID, going); err != nil {
			return err
		}
	}
	return nil
}

func (c *change) keepOwner(of Resource, role string, going map[BindingAt]bool) error {
	for _, u := range c.write.Updates {
		if u.Op == authz.Delete || u.Tuple.Object != of.object() || u.Tuple.Relation != catalogue.RelationOf(role) {
			continue
		}
		if b := bindingOf(u.Tuple); c.canOwn(b.Subject, of) { // added by this change
			return nil
		}
	}
	o := of.object()
	for t := range c.view.Tuples(tuple.Filter{Type: o.Type, ID: o.ID, Relation: catalogue.RelationOf(role)}) {
		b := bindingOf(t)
		if going[b] || !c.canOwn(b.Subject, of) {
			continue
		}
		c.requireTuple(t.Key())
		return nil
	}
	return newError(apierr.LastOwner, fmt.Sprintf("%s would have no owner", of), "grant "+role+" to another subject first")
}

// canOwn reports whether a subject belongs to the organization of a resource, can authenticate
// and has no expiry time, and makes the commit require that. A user may have left the
// organization while their bindings there are still being removed.
func (c *change) canOwn(who Subject, of Resource) bool {
	key := userKey(who.ID)
	switch who.Type {
	case ServiceAccount:
		key = accountKey(who.ID)
	case UserAccount, FederatedUser:
	default:
		return false
	}
	top, _, err := organizationAbove(c.view, of)
	if err != nil {
		return false
	}
	there, err := c.belongsTo(who, top.ID)
	_, ends := c.view.Record(disabledKey(who.ID)) // suspended or expiring accounts do not count as owners
	if err != nil || !there || ends {
		return false
	}
	if f, err := c.federationOf(who); err != nil || f != nil && f.Deleting {
		return false
	}
	for _, k := range []string{key, disabledKey(who.ID)} {
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: k})
	}
	return true
}

// keepOwnersWithout is keepOwners for all bindings of a subject that is being
// deleted.
func (c *change) keepOwnersWithout(who Subject) error {
	return c.keepOwners(slices.Collect(ownerBindings(c.view, who)))
}

// ownerBindings yields the bindings that give a subject itself an owner's role.
func ownerBindings(v *authz.ReservedView, who Subject) iter.Seq[BindingAt] {
	return func(yield func(BindingAt) bool) {
		for _, role := range []string{CloudOwner, OrganizationOwner} {
			f := grantedTo(who)
			f.Relation = catalogue.RelationOf(role)
			for t := range v.Tuples(f) {
				if !yield(bindingOf(t)) {
					return
				}
			}
		}
	}
}

// mayActAs refuses callers that may not act as a service account or a user. Every
// operation that gives access to them calls it: creating credentials, running resources
// as the account, reactivating it, extending its expiry, changing how users sign in.
// Operations that only remove access (deleting keys, suspending) do not, because they
// stop attacks.
//
//   - A token that was made by impersonation never does: what it leaves behind would
//     outlive its revocation.
//   - Accounts and users may act as themselves.
//   - Where the account or one of its groups has the role of an owner, or a custom role with
//     permissions that only owners have, the caller must hold that, too.
//   - Where the account may register the resources of a service, the caller must, too.
//   - With Config.Strict, the caller must hold all that the account and its groups hold.
func (c *change) mayActAs(account Subject) error {
	if err := c.mustActDirectly(account.String()); err != nil {
		return err
	}
	if account == c.caller.Subject {
		return nil
	}
	if account.Type == ServiceAccount { // users cannot be registrars
		if err := c.mustShareRegistrations(account); err != nil {
			return err
		}
	}
	return c.eachIdentity(account, c.mayGrantAllRolesOf)
}

// mustActDirectly refuses tokens that were made by impersonation. what is the account that
// the caller wants to act as.
func (c *change) mustActDirectly(what string) error {
	if c.caller.Impersonator == (Subject{}) {
		return nil
	}
	return &Error{Reason: apierr.ImpersonationChain, Value: what,
		Message: fmt.Sprintf("the token for %s was created by %s through impersonation, and such tokens cannot create credentials or act as other accounts", c.caller.Subject, c.caller.Impersonator),
		Fix:     fmt.Sprintf("use a token that %s created itself", c.caller.Impersonator)}
}

// mustShareAllOwnerRoles refuses callers that lack an owner's role which an account or one of
// its groups has, on the same resource.
func (c *change) mustShareAllOwnerRoles(account Subject) error {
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

// eachIdentity calls do with an account or a user and each group that it is in. It leaves out
// public groups, because every subject is in them.
func (c *change) eachIdentity(account Subject, do func(who Subject) error) error {
	if err := do(account); err != nil {
		return err
	}
	t := account.tuple()
	for g := range c.view.Tuples(tuple.Filter{Type: groupType, Relation: memberRelation, SubjectType: t.Type, SubjectID: t.ID, SubjectRelation: plain(t)}) {
		if err := do(Subject{GroupSubject, g.Object.ID}); err != nil {
			return err
		}
	}
	implied, err := c.s.implied(c.view, account)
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
