package iam

import (
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
)

// MaxFederationUsers is the maximum number of users that one call can add or change.
const MaxFederationUsers = maxRequestItems

// Batch sizes of changeUsers. One command adds up to addUsersBatch users, or deletes, suspends or
// reactivates up to changeUsersBatch users.
const (
	addUsersBatch    = 300
	changeUsersBatch = 40
)

// changeUsers splits a list of user names or IDs into batches of the given size, and runs the callback on
// each batch. Each batch is a separate command with its own operation, so the call is not atomic. After a
// failure, the client can retry the call to complete it. changeUsers returns the last batch's operation,
// which lists the users of all batches.
func (s *Service) changeUsers(ctx context.Context, call *Call, kind, description, permission, federationID string, users []string, size int,
	do func(c *change, f *Federation, batch []string) error) (op *Operation, err error) {
	if len(users) == 0 || len(users) > MaxFederationUsers {
		return nil, invalid("subject_ids", "", fmt.Sprintf("a call can change 1 to %d users", MaxFederationUsers), "use several calls")
	}

	batchNumber := 0
	call.kind = kind
	for batch := range slices.Chunk(users, size) {
		batchCall := *call
		previous := op
		batchNumber++
		// Each batch needs its own idempotency key.
		if call.Idempotency != "" && batchNumber > 1 {
			batchCall.Idempotency = fmt.Sprintf("%s\x00%d", call.Idempotency, batchNumber)
		}

		op, err = s.change(ctx, &batchCall, kind, description, func(c *change) error {
			f, err := c.federation(federationID, permission)
			if err != nil {
				return err
			}
			c.op.Resource = f.resource()
			if previous != nil {
				c.op.Users = slices.Clone(previous.Users)
				c.op.SubjectIDs = slices.Clone(previous.SubjectIDs)
				c.op.MissingIDs = slices.Clone(previous.MissingIDs)
				c.reportedUsers = len(previous.Users) + len(previous.SubjectIDs)
			}
			return do(c, f, batch)
		})
		if err != nil {
			return nil, err
		}
		call.Seen = batchCall.Seen
	}
	return op, nil
}

// AddFederationUsers adds users with the given names to a federation. Users who already exist
// are left unchanged, but the operation lists them too.
func (s *Service) AddFederationUsers(ctx context.Context, call *Call, federationID string, names []string) (*Operation, error) {
	for i, name := range names {
		// Use a placeholder federation ID, so that the check can fail only because of the name.
		u := User{Type: FederatedUser, Login: name, FederationID: "any"}
		if err := u.check(); err != nil {
			return nil, atField(fmt.Sprintf("name_ids[%d]", i), err)
		}
	}

	const permission = "organization-manager.federations.addUserAccounts"
	return s.changeUsers(ctx, call, "AddFederatedUserAccounts", "Add users to federation", permission, federationID, names, addUsersBatch,
		func(c *change, f *Federation, batch []string) error {
			if _, err := c.requireActive(Resource{OrganizationKind, f.OrganizationID}); err != nil {
				return err
			}
			if err := c.authorizeAddUsers(f.OrganizationID, f.ID); err != nil {
				return err
			}

			seen := map[string]bool{}
			for _, name := range batch {
				if seen[f.nameID(name)] {
					continue
				}
				seen[f.nameID(name)] = true

				u, err := c.federatedUser(f, name)
				if err != nil {
					return err
				}
				if u == nil {
					if u, err = c.createFederatedUser(f, name, ""); err != nil {
						return err
					}
				}
				c.op.Users = append(c.op.Users, u)
			}
			return nil
		})
}

// federatedUser returns the federation's user with the given name, or nil if there is none.
func (c *change) federatedUser(f *Federation, name string) (*User, error) {
	u := User{Type: FederatedUser, FederationID: f.ID}
	id, found := c.view.Record(nameKey(u.loginScope(), userKind, f.nameID(name)))
	if !found {
		return nil, nil
	}
	return userAt(c.view, string(id))
}

// createFederatedUser creates a user of a federation.
func (c *change) createFederatedUser(f *Federation, name, email string) (*User, error) {
	u := &User{
		ID:            credential.NewID(iamIDPrefix),
		Type:          FederatedUser,
		CreatedAt:     c.view.Time,
		Organizations: []string{f.OrganizationID},
		FederationID:  f.ID,
		Email:         email,
	}
	u.setLogin(f, name)
	return u, c.createUser(u)
}

// createUser stores a new user.
func (c *change) createUser(u *User) error {
	if err := c.claimName(u.loginScope(), userKind, u.Login, u.ID); err != nil {
		return atField("login", err)
	}
	c.put(userKey(u.ID), u)
	for _, id := range u.Organizations {
		c.add(userTuple(Resource{OrganizationKind, id}, u.Subject()))
	}
	if u.FederationID != "" {
		c.add(userTuple(Resource{FederationKind, u.FederationID}, u.Subject()))
	}
	return nil
}

// FederationUsers lists the users of a federation, newest first. If name is set, it returns
// only the user with that name.
func (s *Service) FederationUsers(ctx context.Context, call *Call, id, name string, p Page) ([]*User, string, error) {
	if err := checkID("federation_id", id); err != nil {
		return nil, "", err
	}

	l, err := s.list(ctx, call, p, "federated users "+id+" "+name)
	if err != nil {
		return nil, "", err
	}
	if err := l.requirePermission(ctx, "organization-manager.federations.listUserAccounts", Resource{FederationKind, id}); err != nil {
		return nil, "", err
	}

	f, err := federationAt(l.view, id)
	if err != nil || f == nil {
		return nil, "", orNotFound(err, Resource{FederationKind, id})
	}

	var ids []string
	if name == "" {
		for who := range usersOf(l.view, f) {
			if err := authz.Yield(ctx); err != nil {
				return nil, "", err
			}
			ids = append(ids, who.ID)
		}
	} else {
		scope := (&User{Type: FederatedUser, FederationID: id}).loginScope()
		if userID, found := l.view.Record(nameKey(scope, userKind, f.nameID(name))); found {
			ids = []string{string(userID)}
		}
	}
	return loadPage[User](ctx, l, ids, userKey)
}

// usersWithIDs loads the federation's users with the given IDs, skipping duplicates. It adds
// their IDs to the operation's SubjectIDs. IDs that are not users of the federation go to
// MissingIDs.
func (c *change) usersWithIDs(f *Federation, ids []string) ([]*User, error) {
	var out []*User
	for _, id := range ids {
		if slices.Contains(c.op.SubjectIDs, id) || slices.Contains(c.op.MissingIDs, id) {
			continue
		}
		var u User
		found, err := c.load(userKey(id), &u)
		if err != nil {
			return nil, err
		}
		if !found || u.FederationID != f.ID {
			c.op.MissingIDs = append(c.op.MissingIDs, id)
			continue
		}
		c.op.SubjectIDs = append(c.op.SubjectIDs, id)
		out = append(out, &u)
	}
	return out, nil
}

// DeleteFederationUsers deletes users of a federation with everything that refers to them.
func (s *Service) DeleteFederationUsers(ctx context.Context, call *Call, federationID string, ids []string) (*Operation, error) {
	const permission = "organization-manager.federations.deleteUserAccounts"
	return s.changeUsers(ctx, call, "DeleteFederatedUserAccounts", "Delete users of federation", permission, federationID, ids, changeUsersBatch,
		func(c *change, f *Federation, batch []string) error {
			users, err := c.usersWithIDs(f, batch)
			if err != nil {
				return err
			}
			if err := c.authorizeUserRemoval(f.OrganizationID, isOneOf(users)); err != nil {
				return err
			}
			w := newCascade(c)
			for _, u := range users {
				if err := w.deleteUser(u.ID); err != nil {
					return err
				}
			}
			return nil
		})
}

// SuspendFederationUsers stops users of a federation from authenticating until they are
// reactivated. The reason is recorded in the operation.
func (s *Service) SuspendFederationUsers(ctx context.Context, call *Call, federationID string, ids []string, reason string) (*Operation, error) {
	const permission = "organization-manager.federations.suspendUserAccounts"
	return s.changeUsers(ctx, call, "SuspendFederatedUserAccounts", "Suspend users of federation", permission, federationID, ids, changeUsersBatch,
		func(c *change, f *Federation, batch []string) error {
			users, err := c.usersWithIDs(f, batch)
			if err != nil {
				return err
			}
			if err := c.authorizeUserRemoval(f.OrganizationID, isOneOf(users)); err != nil {
				return err
			}
			c.op.Reason = reason
			for _, u := range users {
				c.put(disabledKey(u.ID), disabledRecord{Suspended: true})
			}
			return nil
		})
}

// ReactivateFederationUsers reverses SuspendFederationUsers. The users regain all their
// access, so the caller must be allowed to act as each of them.
func (s *Service) ReactivateFederationUsers(ctx context.Context, call *Call, federationID string, ids []string) (*Operation, error) {
	const permission = "organization-manager.federations.reactivateUserAccounts"
	return s.changeUsers(ctx, call, "ReactivateFederatedUserAccounts", "Reactivate users of federation", permission, federationID, ids, changeUsersBatch,
		func(c *change, f *Federation, batch []string) error {
			users, err := c.usersWithIDs(f, batch)
			if err != nil {
				return err
			}
			for _, u := range users {
				if err := c.authorizeActAs(u.Subject()); err != nil {
					return err
				}
				c.drop(disabledKey(u.ID))
			}
			return nil
		})
}

// isOneOf returns a function that reports whether a user is in users.
func isOneOf(users []*User) func(*User) bool {
	return func(u *User) bool { return slices.ContainsFunc(users, func(o *User) bool { return o.ID == u.ID }) }
}

// authorizeUserRemoval checks that the caller may revoke all access from the users selected by isGone. If one
// of those users owns the organization or one of its clouds, the caller must own it too, and another owner
// must remain.
func (c *change) authorizeUserRemoval(organizationID string, isGone func(*User) bool) error {
	owned, err := c.withClouds(Resource{OrganizationKind, organizationID})
	if err != nil {
		return err
	}
	for _, r := range owned {
		isLost := func(who Subject) (bool, error) {
			if err := authz.Yield(c.ctx); err != nil {
				return false, err
			}
			var u User
			found, err := load(c.view, userKey(who.ID), &u)
			return found && who == u.Subject() && isGone(&u), err
		}
		if err := c.keepOtherOwners(r, "these users", isLost); err != nil {
			return err
		}
	}
	return nil
}

// deleteUser deletes a user and everything that refers to them. If the references do not fit in one command,
// a job removes the rest. They grant nothing in the meantime, because the user's record is already gone.
func (cs *cascade) deleteUser(id string) error {
	c := cs.c
	var u User
	if found, err := c.load(userKey(id), &u); err != nil || !found {
		return err
	}
	c.dropUser(&u)
	if !cs.removeSubject(u.Subject()) {
		c.saveJob(&deletion{Subject: u.Subject()})
	}
	c.recheckLater(Resource{}, u.Subject())
	return nil
}

// dropUser deletes the records of a user.
func (c *change) dropUser(u *User) {
	c.drop(userKey(u.ID))
	c.releaseName(u.loginScope(), userKind, u.Login)
	if _, found := c.view.Record(disabledKey(u.ID)); found {
		c.drop(disabledKey(u.ID))
	}
}

// joinFederation checks that a new user's federation exists and belongs to the given organization, and
// normalizes the user's login. Without this check, an organization could add users to another organization's
// federation, and those users would get all of the federation's roles.
func (c *change) joinFederation(u *User, organizationID string) error {
	f, err := c.federationRecord(u.FederationID)
	switch {
	case err != nil:
		return err
	case f == nil:
		return invalid("federation_id", u.FederationID, "there is no such federation", "create it first, or check the ID")
	case f.OrganizationID != organizationID:
		return invalid("federation_id", u.FederationID, "the federation belongs to another organization", "use one of this organization")
	case f.Deleting:
		return beingDeleted(f.resource())
	}
	u.setLogin(f, u.Login)
	return nil
}
