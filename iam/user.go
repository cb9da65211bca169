package iam

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"unicode"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// User is a user account or a federated user. pemba stores only membership in
// organizations; an external identity provider manages passwords and profiles.
type User struct {
	ID            string      `json:"id"`
	Type          SubjectType `json:"type"`      // UserAccount or FederatedUser
	CreatedAt     int64       `json:"createdAt"` // Unix nanoseconds
	Organizations []string    `json:"organizations,omitempty"`
	FederationID  string      `json:"federationId,omitempty"`
	// Login is the user's name. It is unique among all user accounts, or within the federation
	// of a federated user.
	Login string `json:"login,omitempty"`
	// GivenLogin is the user's name as originally spelled, before the federation converted it to lower case.
	// It is empty if it would equal Login.
	GivenLogin string `json:"givenLogin,omitempty"`

	// Each organization keeps its own email address for the user, so that it cannot change what
	// other organizations see. Email is the address in Organizations[0]. OtherEmails maps the IDs
	// of the remaining organizations to their addresses.
	Email       string            `json:"email,omitempty"`
	OtherEmails map[string]string `json:"otherEmails,omitempty"`

	// Revocations tracks bulk revocations of the user's logins, which also cover logins that the revoking
	// organization cannot see. It maps an organization's ID to the sequence number of its latest revocation.
	// All of the user's organizations share one sequence. An entry remains after the user leaves the
	// organization. See change.revokeUnnamedLogins.
	Revocations map[string]int `json:"revocations,omitempty"`
}

// Subject returns the user as a subject.
func (u *User) Subject() Subject { return Subject{u.Type, u.ID} }

// Name returns the user's login in its original spelling.
func (u *User) Name() string { return cmp.Or(u.GivenLogin, u.Login) }

// setLogin sets the login of a user of a federation.
func (u *User) setLogin(f *Federation, name string) {
	u.Login = f.nameID(name)
	if u.Login != name {
		u.GivenLogin = name
	}
}

// Maximum lengths of a user's login and email address, in bytes.
const (
	maxLogin = 256
	maxEmail = 320
)

// check validates a user who is about to be added. It reads no stored data.
func (u *User) check() error {
	switch {
	case u.Type != UserAccount && u.Type != FederatedUser:
		return invalid("type", string(u.Type), "invalid user type", "use userAccount or federatedUser")
	case u.ID != "":
		return invalid("id", u.ID, "the server assigns the ID", "omit it")
	case !isText(u.Login, maxLogin) || u.Login == "":
		return invalid("login", u.Login, "invalid login", "use 1 to 256 bytes of printable text")
	case !isText(u.Email, maxEmail):
		return invalid("email", u.Email, "invalid email address", "use up to 320 bytes of printable text")
	case u.Type == UserAccount && u.FederationID != "":
		return invalid("federation_id", u.FederationID, "a userAccount cannot have a federation", "omit it, or use a federatedUser")
	case u.Type == FederatedUser:
		return checkID("federation_id", u.FederationID)
	}
	return nil
}

// isText reports whether text is printable UTF-8 of at most maxBytes bytes.
func isText(text string, maxBytes int) bool {
	if len(text) > maxBytes || !utf8.ValidString(text) {
		return false
	}
	for _, r := range text {
		if !unicode.IsPrint(r) {
			return false
		}
	}
	return true
}

// userKind is used in place of a resource kind in the name records of users and in errors. Users are not
// resources, so they have no real kind.
const userKind = "user"

// loginScope returns the scope in which a user's login is unique.
func (u *User) loginScope() Resource {
	if u.Type == FederatedUser {
		return Resource{"federation", u.FederationID}
	}
	return Resource{"user-accounts", "all"} // all organizations share user accounts
}

// userTuple returns the tuple that lists a user in an organization or a federation.
func userTuple(resource Resource, who Subject) tuple.Tuple {
	return tuple.Tuple{Object: resource.object(), Relation: userRelation, Subject: who.tuple()}
}

// AddUser adds a user to an organization. If a user account with the same login already exists in another
// organization, that account joins this organization too. Neither organization can see the account's
// sign-ins.
func (s *Service) AddUser(ctx context.Context, call *Call, organizationID string, u User) (*Operation, error) {
	if err := checkID("organization_id", organizationID); err != nil {
		return nil, err
	}
	if err := u.check(); err != nil {
		return nil, err
	}

	return s.change(ctx, call, "AddUser", "Add user", func(c *change) error {
		organization := Resource{OrganizationKind, organizationID}
		if err := c.authorizeCreate("organization-manager.users.create", organization); err != nil {
			return err
		}

		if u.FederationID == "" {
			if err := c.authorizeAddUsers(organizationID, ""); err != nil {
				return err
			}
			if joined, err := c.joinOrganization(&u, organization); err != nil || joined {
				return err
			}
		}

		created := u
		created.ID = credential.NewID(iamIDPrefix)
		created.CreatedAt = c.view.Time
		created.Organizations = []string{organizationID}
		if u.FederationID != "" {
			if err := c.joinFederation(&created, organizationID); err != nil {
				return err
			}
			if err := c.authorizeAddUsers(organizationID, u.FederationID); err != nil {
				return err
			}
		}

		c.op.Resource = organization
		c.op.User = &created
		return c.createUser(&created)
	})
}

// authorizeAddUsers returns an error unless the caller could grant the roles that a new user gets
// automatically. These are the roles granted to all users of the organization and, if federationID
// is not empty, to all users of that federation.
func (c *change) authorizeAddUsers(organizationID, federationID string) error {
	if err := c.authorizeGrantRolesOf(Subject{System, "group:organization:" + organizationID + ":users"}); err != nil || federationID == "" {
		return err
	}
	return c.authorizeGrantRolesOf((&Federation{ID: federationID}).users())
}

// joinOrganization looks for an existing user account with u's login, and adds that account to an
// organization. It returns false if there is no such account, or if the account is already a member.
func (c *change) joinOrganization(u *User, organization Resource) (joined bool, err error) {
	id, found := c.view.Record(nameKey(u.loginScope(), userKind, u.Login))
	if !found {
		return false, nil
	}
	var old User
	if found, err := c.load(userKey(string(id)), &old); err != nil || !found || slices.Contains(old.Organizations, organization.ID) {
		return false, err
	}
	leaving := deletion{Resource: organization, Subject: old.Subject()}
	if found, err := c.load(leaving.key(), &leaving); err != nil || found {
		return false, orElse(err, newError(apierr.ResourceBeingDeleted, fmt.Sprintf("the earlier access of %s is still being removed", old.Subject()),
			"try again later"))
	}
	old.Organizations = append(old.Organizations, organization.ID)
	delete(old.OtherEmails, organization.ID)
	if u.Email != "" {
		if old.OtherEmails == nil {
			old.OtherEmails = map[string]string{}
		}
		old.OtherEmails[organization.ID] = u.Email
	}
	c.put(userKey(old.ID), &old)
	c.add(userTuple(organization, old.Subject()))
	c.op.Resource = organization
	c.op.User = old.seenFrom(organization.ID)
	return true, nil
}

// seenFrom returns a copy of the user as one organization may see it. The copy omits the user's other
// organizations and the email addresses that they store.
func (u *User) seenFrom(organizationID string) *User {
	seen := *u
	seen.Organizations = nil
	seen.Email = u.emailIn(organizationID)
	seen.OtherEmails = nil
	seen.Revocations = nil
	if slices.Contains(u.Organizations, organizationID) {
		seen.Organizations = []string{organizationID}
	}
	return &seen
}

// emailIn returns the email address that an organization stores for the user.
func (u *User) emailIn(organizationID string) string {
	if slices.Index(u.Organizations, organizationID) == 0 {
		return u.Email
	}
	return u.OtherEmails[organizationID]
}

// leave removes an organization from the user's record, along with the email address stored for that
// organization.
func (u *User) leave(organizationID string) {
	rest := slices.DeleteFunc(slices.Clone(u.Organizations), func(id string) bool { return id == organizationID })
	if len(rest) > 0 {
		u.Email = u.emailIn(rest[0])
		delete(u.OtherEmails, rest[0])
	}
	delete(u.OtherEmails, organizationID)
	u.Organizations = rest
}

// User returns a user to any authenticated caller. Unless the caller is that user, the result lists only the
// organizations that the caller may read.
func (s *Service) User(ctx context.Context, call *Call, id string) (*User, error) {
	if err := checkID("user_account_id", id); err != nil {
		return nil, err
	}
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	return caller.user(ctx, v, id)
}

// user returns the user with the given ID, without the details that the caller may not see.
func (p *Principal) user(ctx context.Context, v *authz.ReservedView, id string) (*User, error) {
	u, err := userAt(v, id)
	if err != nil {
		return nil, err
	}
	if u.Email, err = p.emailOf(v, u); err != nil {
		return nil, err
	}
	u.OtherEmails = nil
	u.Revocations = nil
	if u.Subject() == p.Subject {
		return u, nil
	}
	var seen []string
	for _, id := range u.Organizations {
		if ok, err := p.allows(ctx, v, getOrganization, Resource{OrganizationKind, id}); err != nil {
			return nil, err
		} else if ok {
			seen = append(seen, id)
		}
	}
	u.Organizations = seen
	return u, nil
}

// emailOf returns u's email address as the caller may see it. Each organization stores its own address, and
// only the organizations that u shares with the caller are considered. The result is empty if there are none,
// or if their addresses differ.
func (p *Principal) emailOf(v *authz.ReservedView, u *User) (string, error) {
	callerOrganizations, err := organizationsOfSubject(v, p.Subject)
	var emails []string
	for _, id := range callerOrganizations {
		if slices.Contains(u.Organizations, id) {
			emails = append(emails, u.emailIn(id))
		}
	}
	emails = slices.Compact(emails)
	if err != nil || len(emails) != 1 {
		return "", err
	}
	return emails[0], nil
}

// userAt returns a user, or a "not found" error if the user does not exist.
func userAt(v *authz.ReservedView, id string) (*User, error) {
	var u User
	if found, err := load(v, userKey(id), &u); err != nil || !found {
		return nil, orNotFound(err, Resource{userKind, id})
	}
	return &u, nil
}

// UserByLogin returns the user account with the given login. Like User, it hides the organizations that the
// caller may not read.
func (s *Service) UserByLogin(ctx context.Context, call *Call, login string) (*User, error) {
	if login == "" || len(login) > maxLogin {
		return nil, invalid("login", login, "invalid login", "set it")
	}
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	u := User{Type: UserAccount}
	id, ok := v.Record(nameKey(u.loginScope(), userKind, login))
	if !ok {
		return nil, notFound(Resource{userKind, login})
	}
	return caller.user(ctx, v, string(id))
}

// Users lists the users of an organization, newest first.
func (s *Service) Users(ctx context.Context, call *Call, organizationID string, p Page) ([]*User, string, error) {
	if err := checkID("organization_id", organizationID); err != nil {
		return nil, "", err
	}
	organization := Resource{OrganizationKind, organizationID}
	l, err := s.list(ctx, call, p, "users "+organizationID)
	if err != nil {
		return nil, "", err
	}
	if err := l.requirePermission(ctx, "organization-manager.users.list", organization); err != nil {
		return nil, "", err
	}
	var ids []string
	err = scan(ctx, l.view, tuple.Filter{Type: resourceType, ID: organization.String(), Relation: userRelation}, func(t tuple.Tuple) {
		ids = append(ids, t.Subject.ID)
	})
	if err != nil {
		return nil, "", err
	}
	users, next, err := loadPage[User](ctx, l, ids, userKey)
	for i, u := range users {
		users[i] = u.seenFrom(organizationID)
	}
	return users, next, err
}

// RemoveUser removes a user from an organization, along with their bindings and group memberships in it. A
// user who belongs to no other organization is deleted.
func (s *Service) RemoveUser(ctx context.Context, call *Call, organizationID, id string) (*Operation, error) {
	if err := checkID("organization_id", organizationID); err != nil {
		return nil, err
	}
	if err := checkID("subject_id", id); err != nil {
		return nil, err
	}

	job := deletion{}
	op, err := s.change(ctx, call, "DeleteMembership", "Delete membership", func(c *change) error {
		organization := Resource{OrganizationKind, organizationID}
		var u User
		found, err := c.load(userKey(id), &u)
		if err != nil || !found || !slices.Contains(u.Organizations, organizationID) {
			return orNotFound(err, Resource{userKind, id})
		}
		if err := c.require("organization-manager.users.delete", organization); err != nil {
			return err
		}

		c.op.Resource = organization
		c.op.User = u.seenFrom(organizationID)
		c.op.User.Organizations = nil

		u.leave(organizationID)
		job.Subject = u.Subject()
		if len(u.Organizations) > 0 {
			job.Resource = organization
			return c.leaveOrganization(&u, organization)
		}
		c.dropUser(&u)
		return c.removeReferences(Resource{}, u.Subject())
	})
	return s.finishDeletion(ctx, call, op, err, job)
}

// departuresKey returns the key of a record that is rewritten whenever a user leaves the organization without
// being deleted. A change that adds many users to a group watches this one record for conflicts, because it
// cannot watch every user.
func departuresKey(organizationID string) string { return "departures/" + organizationID }

// leaveOrganization removes a user's access in one organization. The updated user record prevents
// new grants immediately, and a job then removes the existing bindings and memberships.
func (c *change) leaveOrganization(u *User, organization Resource) error {
	who := u.Subject()
	var owned []BindingAt
	for b := range ownerBindings(c.view, who) {
		top, _, err := organizationAbove(c.view, b.Resource)
		if err != nil {
			return err
		}
		if top != organization {
			continue
		}
		if err := c.require(b.RoleID, b.Resource); err != nil {
			return err
		}
		owned = append(owned, b)
	}
	if err := c.keepOwners(owned); err != nil {
		return err
	}

	logins, err := loginsAt(c.view, u.ID, c.view.Watermark())
	if err != nil {
		return err
	}
	// Revoke the logins here, so that they do not work again if the user is added back. This also stores u.
	c.revokeUnnamedLogins(logins, u, loginScope{organizations: []string{organization.ID}})

	c.remove(userTuple(organization, who))
	c.put(departuresKey(organization.ID), c.op.ID)
	c.saveJob(&deletion{Resource: organization, Subject: who, Operations: []string{c.op.ID}})
	c.op.Done = false
	return nil
}

// removeSubjectFrom removes the bindings and group memberships of a subject in an organization.
func (cs *cascade) removeSubjectFrom(organization Resource, who Subject) (gone bool, err error) {
	for _, kind := range []string{resourceType, groupType} {
		f := grantedTo(who)
		f.Type = kind
		for t := range withExpired(cs.c.view).Tuples(f) {
			resource := resourceOf(t.Object.ID)
			if kind == groupType {
				resource = Resource{GroupKind, t.Object.ID}
			} else if isRole(t.Relation) {
				resource = bindingOf(t).Resource
			}
			top, _, err := organizationAbove(cs.c.view, resource)
			if err != nil {
				return false, err
			}
			if top != organization {
				continue
			}
			if cs.isFull() {
				return false, nil
			}
			cs.c.remove(t)
		}
	}
	return true, nil
}
