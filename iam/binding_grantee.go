package iam

import (
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/proto/apierr"
)

// requireSubject checks that a subject exists and is in the same organization as b.resource. It caches the
// result for each subject.
func (b *bindingsChange) requireSubject(who Subject) error {
	err, known := b.subjects[who]
	if !known {
		err = b.c.requireBelongsTo(who, b.organization)
		b.subjects[who] = err
	}
	return err
}

// requireBelongsTo checks that a subject belongs to an organization. It makes the commit fail if the
// subject's record changes in the meantime, except as described at loadOptional.
func (c *change) requireBelongsTo(who Subject, organization string) error {
	ok, err := c.belongsTo(who, organization)
	if err != nil || ok {
		return err
	}
	return &Error{
		Reason:  apierr.ReferenceNotFound,
		Detail:  apierr.ResourceSubject,
		Field:   "subject",
		Value:   who.String(),
		Message: fmt.Sprintf("there is no %s in organization %s", who, organization),
		Fix:     "check the ID; subjects of other organizations cannot get roles here",
	}
}

// maxRequirements is a soft limit on commit requirements. A change that reaches it stops adding optional
// requirements, to stay below the hard limit of 1,000 per command.
const maxRequirements = 800

// belongsTo reports whether a subject exists and belongs to an organization.
func (c *change) belongsTo(who Subject, organization string) (bool, error) {
	switch who.Type {
	case ServiceAccount:
		var a Account
		if found, err := c.loadOptional(accountKey(who.ID), &a); err != nil || !found {
			return false, err
		}
		top, _, err := organizationAbove(c.view, Resource{FolderKind, a.FolderID})
		return top.ID == organization, err
	case UserAccount, FederatedUser:
		var u User
		found, err := c.load(userKey(who.ID), &u)
		return found && u.Type == who.Type && slices.Contains(u.Organizations, organization), err
	case GroupSubject:
		var g Group
		found, err := c.loadOptional(groupKey(who.ID), &g)
		return found && g.OrganizationID == organization, err
	case System:
		return c.hasSystemGroup(who, organization)
	}
	return false, nil
}

// loadOptional is like change.load, but skips conflict detection once the change has maxRequirements
// requirements.
//
// Use it only for service accounts and groups. Missing their concurrent deletion is harmless: their IDs are
// never reused, so a leftover tuple grants nothing. Do not use it for users, who can leave an organization
// and still exist.
func (c *change) loadOptional(key string, out any) (bool, error) {
	if len(c.write.Require) < maxRequirements {
		return c.load(key, out)
	}
	return load(c.view, key, out)
}

// hasSystemGroup reports whether a public or system group can be used in an
// organization.
func (c *change) hasSystemGroup(who Subject, organization string) (bool, error) {
	scope, id, ok := who.systemGroup()
	switch {
	case !ok:
		// Public groups, such as allUsers, can be used everywhere.
		return true, nil
	case scope == "organization":
		return id == organization, nil
	}
	f, err := c.federationRecord(id)
	return f != nil && f.OrganizationID == organization && !f.Deleting, err
}
