package iam

import (
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// loginScope is the set of organizations in which a caller may manage a user's logins. Revocations are
// limited to this set because any organization can add any user account. Adding a user must not let it cut
// off the user's access to other organizations.
type loginScope struct {
	// everywhere is true if the caller may end the logins completely.
	everywhere bool
	// organizations holds the IDs of the organizations in scope. A revocation appears in their operations and
	// audit events, unless it is private to the user (see Event.Personal).
	organizations []string
}

// excludes reports whether a login is already revoked in every organization of the scope.
func (s loginScope) excludes(l *Login) bool {
	return !s.everywhere && l.isRevokedInAll(s.organizations)
}

// shows reports whether the caller may learn that a login exists. An organization sees only logins made
// through its own federations. The logins of user accounts are hidden, because other organizations may share
// those accounts.
func (s loginScope) shows(l *Login) bool {
	return s.everywhere || l.FederationID != ""
}

func (l *Login) isRevokedInAll(organizations []string) bool {
	return !slices.ContainsFunc(organizations, func(id string) bool { return !slices.Contains(l.RevokedIn, id) })
}

// loginScope returns those of u's organizations in which the caller has the given permission. For operators,
// the scope is unlimited. If there are no such organizations, it returns an error. The error mentions an
// organization only if the caller belongs to it.
func (c *change) loginScope(permission string, u *User) (loginScope, error) {
	// Operators are the owners of the first organization.
	first, err := firstOrganization(c.view)
	if err != nil {
		return loginScope{}, err
	}
	if ok, err := c.callerHas(OrganizationOwner, first); err != nil || ok {
		all := u.Organizations
		if !slices.Contains(all, first.ID) {
			all = append(slices.Clip(all), first.ID)
		}
		return loginScope{everywhere: true, organizations: all}, err
	}

	var scope loginScope
	for _, id := range u.Organizations {
		if ok, err := c.callerHas(permission, Resource{OrganizationKind, id}); err != nil {
			return scope, err
		} else if ok {
			scope.organizations = append(scope.organizations, id)
		}
	}
	if len(scope.organizations) > 0 {
		return scope, nil
	}

	// Deny the request. The error names an organization only if the caller belongs to it.
	for _, id := range u.Organizations {
		if ok, err := c.belongsTo(c.caller.Subject, id); err != nil || ok {
			return scope, orElse(err, denied(c.caller.Subject, permission, Resource{OrganizationKind, id}))
		}
	}
	return scope, &Error{
		Reason:   apierr.PermissionDenied,
		Value:    permission,
		Message:  fmt.Sprintf("%s lacks the permission %s on an organization of the user %s", c.caller.Subject, permission, u.ID),
		Fix:      "ask an administrator of the user's organization",
		Metadata: map[string]string{"permission": permission, "subject": c.caller.Subject.String()},
	}
}

// revokeLogin revokes one of u's logins in the given scope. A login that has been revoked in all of the
// user's organizations is deleted.
func (c *change) revokeLogin(l *Login, u *User, scope loginScope) {
	for _, id := range scope.organizations {
		if !slices.Contains(l.RevokedIn, id) {
			l.RevokedIn = append(l.RevokedIn, id)
		}
	}
	if scope.everywhere || l.isRevokedInAll(u.Organizations) {
		c.dropLogin(l)
		return
	}
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: loginKey(l.ID)})
	c.put(loginKey(l.ID), l)
}

// revokeUnnamedLogins revokes logins that the caller selected by a filter rather than by ID. It revokes them
// in the given scope, and stores u.
//
// It also revokes every login that is hidden from the scope's organizations. To do so, it records a single
// sequence number in u.Revocations. Rewriting each login instead would leak information: an organization
// could tell from its memory usage whether the user had signed in since the previous revocation.
func (c *change) revokeUnnamedLogins(logins []*Login, u *User, scope loginScope) {
	for _, l := range logins {
		isValidElsewhere := slices.ContainsFunc(u.Organizations, func(id string) bool {
			return !slices.Contains(scope.organizations, id) && !slices.Contains(l.RevokedIn, id)
		})
		if scope.shows(l) || !isValidElsewhere {
			c.revokeLogin(l, u, scope)
		}
	}
	if u.Revocations == nil {
		u.Revocations = map[string]int{}
	}
	next := u.lastRevocation() + 1
	for _, id := range scope.organizations {
		u.Revocations[id] = next
	}
	c.put(userKey(u.ID), u)
}

// lastRevocation returns the highest number in u.Revocations, or 0 if there is none.
func (u *User) lastRevocation() int {
	last := 0
	for _, number := range u.Revocations {
		last = max(last, number)
	}
	return last
}

// applyRevocations adds to l.RevokedIn each organization that has revoked all of u's logins since l began.
// Such revocations are stored in u.Revocations, not in the login.
func (l *Login) applyRevocations(u *User) {
	for id, number := range u.Revocations {
		if number > l.LastRevocation && !slices.Contains(l.RevokedIn, id) {
			l.RevokedIn = append(l.RevokedIn, id)
		}
	}
}

// isRevokedOn reports whether any of the resources is in an organization that has revoked the caller's login.
func (p *Principal) isRevokedOn(v *authz.ReservedView, resources ...Resource) (bool, error) {
	if len(p.revokedIn) == 0 {
		return false, nil
	}
	for _, r := range resources {
		if top, _, err := organizationAbove(v, r); err != nil || slices.Contains(p.revokedIn, top.ID) {
			return err == nil, err
		}
	}
	return false, nil
}

// requireNotRevokedOn returns an error if the caller's login has been revoked in the organization
// of a resource. Permission checks already include this test. Code that lets a caller do
// something without a permission check must call it explicitly.
func (p *Principal) requireNotRevokedOn(v *authz.ReservedView, resource Resource) error {
	if revoked, err := p.isRevokedOn(v, resource); err != nil || !revoked {
		return err
	}
	e := loginEnded()
	e.Message = "the login has been revoked in the organization of " + resource.String()
	e.Metadata = map[string]string{"resource": resource.String()}
	return e
}
