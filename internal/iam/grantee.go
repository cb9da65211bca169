package iam

import (
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/internal/apierr"
)

// mustBeSubject refuses a subject that does not exist or does not belong to the
// resource's organization, and requires that this is still true at commit.
func (b *bindings) mustBeSubject(who Subject) error {
	err, known := b.subjects[who]
	if !known {
		err = b.c.mustBelongTo(who, b.organization)
		b.subjects[who] = err
	}
	return err
}

// mustBelongTo refuses a subject that does not belong to an organization. The commit
// requires the records that prove it to be unchanged.
func (c *change) mustBelongTo(who Subject, organization string) error {
	ok, err := c.belongsTo(who, organization)
	if err != nil || ok {
		return err
	}
	return &Error{Reason: apierr.UnknownSubject, Field: "subject", Value: who.String(),
		Message: fmt.Sprintf("there is no %s in organization %s", who, organization), Fix: "check the ID; subjects of other organizations cannot get roles here"}
}

// maxRequirements is the number of requirements above which a change omits the optional
// ones (see loadOptional). A command allows 1,000.
const maxRequirements = 800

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

// loadOptional is like load, but omits the requirement if the change already has
// many. Use it only for records of subjects whose IDs are never reused: if one is
// deleted before the commit, the new tuple grants nothing and is removed later. Do
// not use it for users, who may leave one organization and stay in another.
func (c *change) loadOptional(key string, out any) (bool, error) {
	if len(c.write.Require) < maxRequirements {
		return c.load(key, out)
	}
	return load(c.view, key, out)
}

// hasSystemGroup reports whether a public or system group can be used in an
// organization.
func (c *change) hasSystemGroup(who Subject, organization string) (bool, error) {
	of, id, ok := who.systemGroup()
	switch {
	case !ok: // public
		return true, nil
	case of == "organization":
		return id == organization, nil
	}
	f, err := c.federationRecord(id)
	return f != nil && f.OrganizationID == organization && !f.Deleting, err
}
