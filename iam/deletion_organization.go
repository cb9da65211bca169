package iam

import (
	"context"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// DeleteOrganization deletes an organization with everything in it, including the users who
// belong to no other organization. The deletion starts at deleteAfter, in Unix nanoseconds, or
// in 24 hours if that is 0. The caller must be an operator, that is, an owner of the first
// organization. The first organization itself cannot be deleted.
func (s *Service) DeleteOrganization(ctx context.Context, call *Call, id string, deleteAfter int64) (*Operation, error) {
	if err := checkID("organization_id", id); err != nil {
		return nil, err
	}
	op, err := s.change(ctx, call, "DeleteOrganization", "Delete organization", func(c *change) error {
		if err := c.requireOperator(); err != nil {
			return err
		}
		// requireOperator has set the operation's resource to the first organization.
		first := c.op.Resource
		if id == first.ID {
			return detailedError(apierr.InvalidState, apierr.Case("first_organization"), "the first organization cannot be deleted", "delete its clouds instead")
		}
		var o Organization
		if found, err := c.load(organizationKey(id), &o); err != nil || !found {
			return orNotFound(err, Resource{OrganizationKind, id})
		}
		if err := c.deleteLater(o.resource(), &o, "delete_time", deleteAfter); err != nil {
			return err
		}
		// List the operation under the first organization, where operators can find it.
		c.op.Above = []Resource{first}
		return nil
	})
	return s.finishDeletion(ctx, call, op, err, deletion{Resource: Resource{OrganizationKind, id}})
}

// deleteOrganization deletes an organization whose clouds, groups and federations are already
// gone. It removes the users, then the custom roles, and finally the organization's records.
func (cs *cascade) deleteOrganization(r Resource) (gone bool, err error) {
	c := cs.c
	for t := range c.view.Tuples(tuple.Filter{Type: resourceType, ID: r.String(), Relation: userRelation}) {
		// Skip users that this command has already deleted with their federation.
		if cs.removed[t.Key()] {
			continue
		}
		if cs.isFull() {
			return false, nil
		}
		if err := cs.deleteMember(t); err != nil {
			return false, err
		}
	}
	if len(c.write.Updates) > 0 {
		// Commit these removals first. A role can be deleted only when no tuple refers to it.
		return false, nil
	}

	if gone, err := cs.deleteRoles(r); err != nil || !gone {
		return false, err
	}

	// Loading the record makes the commit fail if it changes. This keeps two nodes from both decrementing the
	// organization count.
	var o Organization
	exists, err := c.load(organizationKey(r.ID), &o)
	if err != nil {
		return false, err
	}
	if exists {
		c.countOrganizations(-1)
		c.releaseName(allOrganizations, OrganizationKind, o.Name)
	}

	for _, key := range []string{organizationKey(r.ID), cloudsKey(r.ID), roleTotalsKey(r.ID), departuresKey(r.ID)} {
		c.drop(key)
	}
	c.dropLimits(r)
	return cs.removeResource(r), nil
}

// deleteMember removes a user from an organization that is being deleted, given the user's membership tuple.
// If the user belongs to no other organization, it deletes the user too.
func (cs *cascade) deleteMember(t tuple.Tuple) error {
	c := cs.c
	organization := resourceOf(t.Object.ID)
	var u User
	found, err := c.load(userKey(t.Subject.ID), &u)
	if err != nil {
		return err
	}
	u.leave(organization.ID)
	if found && len(u.Organizations) > 0 {
		c.put(userKey(u.ID), &u)
	} else if err := cs.deleteUser(t.Subject.ID); err != nil {
		return err
	}
	if !cs.removed[t.Key()] {
		cs.removed[t.Key()] = true
		c.remove(t)
	}
	return nil
}

// deleteRoles deletes as many of an organization's custom roles as fit in one command. It returns true once
// all the deletions have been committed by earlier commands.
func (cs *cascade) deleteRoles(organization Resource) (gone bool, err error) {
	c := cs.c
	ids, err := customRoleIDs(c.ctx, c.view, organization.ID)
	if err != nil {
		return false, err
	}
	for _, id := range ids {
		before := len(c.write.Updates)
		// The role may still have bindings that were added concurrently with the deletion of their resource.
		// Commit their removal first, and delete the role in a later command.
		if cs.isFull() || !cs.removeTuples(bindingsOfRole(id), "") || len(c.write.Updates) > before {
			break
		}
		var r Role
		if _, err := c.load(roleKey(id), &r); err != nil {
			return false, err
		}
		c.dropRole(&r)
	}
	return len(ids) == 0, nil
}
