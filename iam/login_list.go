package iam

import (
	"context"
	"crypto/subtle"
	"slices"

	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Logins lists the logins of a user, oldest first. An empty userID means the caller. To list another user's
// logins, the caller needs the permission iam.refreshTokens.list on one of that user's organizations, and
// sees only logins made through a federation. Operators see all logins.
func (s *Service) Logins(ctx context.Context, call *Call, userID string, p Page) ([]*Login, string, error) {
	l, err := s.list(ctx, call, p, "logins "+userID)
	if err != nil {
		return nil, "", err
	}
	if userID == "" {
		userID = l.caller.Subject.ID
	}
	scope := loginScope{everywhere: true}
	if userID != l.caller.Subject.ID {
		u, err := userAt(l.current, userID)
		if err != nil {
			return nil, "", err
		}
		// Create a change only to use its permission checks. It is never committed.
		c := s.systemChange(ctx, l.current).withCaller(l.caller)
		scope, err = c.loginScope("iam.refreshTokens.list", u)
		if err != nil {
			return nil, "", err
		}
	}
	all, err := loginsAt(l.view, userID, l.view.Time)
	if err != nil {
		return nil, "", err
	}
	all = slices.DeleteFunc(all, func(login *Login) bool { return !scope.shows(login) })
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// LoginFilter selects logins of one user. If ID or RefreshToken is set, it selects that single
// login. Otherwise it selects all logins that match the remaining fields.
type LoginFilter struct {
	ID           string
	RefreshToken string
	// UserID is the user whose logins are selected. Empty means the caller.
	UserID string
	// ClientID and UserAgent narrow the selection if they are not empty.
	ClientID  string
	UserAgent string
}

// RevokeLogins ends the selected logins, which invalidates their refresh tokens and IAM tokens. The operation
// lists only the login IDs that its readers are allowed to know.
//
// If the caller is the user, an operator or the holder of the refresh token, the logins end everywhere.
//
// Any other caller acts as an administrator, and the logins end only in the organizations where it has the
// permission iam.refreshTokens.revoke. Administrators cannot see a user account's logins, and so cannot
// filter them: f.ClientID and f.UserAgent are ignored for a user account.
func (s *Service) RevokeLogins(ctx context.Context, call *Call, f LoginFilter) (*Operation, error) {
	return s.change(ctx, call, "RevokeRefreshToken", "Revoke refresh tokens", func(c *change) error {
		userID, selected, err := c.selectLogins(&f)
		if err != nil {
			return err
		}

		// Find the organizations in which the caller may end these logins.
		u := User{ID: userID}
		if _, err := c.load(userKey(userID), &u); err != nil {
			return err
		}
		scope := loginScope{everywhere: true, organizations: u.Organizations}
		hasToken := f.ID == "" && f.RefreshToken != ""
		if userID != c.caller.Subject.ID && !hasToken {
			if scope, err = c.loginScope("iam.refreshTokens.revoke", &u); err != nil {
				return err
			}
		}

		for _, l := range selected {
			l.applyRevocations(&u)
		}
		selected = slices.DeleteFunc(selected, scope.excludes)
		if len(selected) == 0 && f.ID != "" {
			return noLogin()
		}

		c.op.SubjectIDs = []string{userID}
		c.describeRevocation(&u, selected, scope, f.ID != "")
		if !scope.everywhere && f.ID == "" && u.FederationID == "" {
			c.revokeUnnamedLogins(selected, &u, scope)
			return nil
		}
		for _, l := range selected {
			c.revokeLogin(l, &u, scope)
		}
		return nil
	})
}

// describeRevocation fills in the operation for a revocation of u's logins. It determines which organizations
// see the operation, and which login IDs the operation lists. isByID is true if the caller selected a single
// login by its ID.
func (c *change) describeRevocation(u *User, logins []*Login, scope loginScope, isByID bool) {
	_, isServiceAccount := c.view.Record(accountKey(u.ID))
	switch {
	case isServiceAccount:
		// Unlike a user account, a service account belongs to exactly one organization.
		c.op.Resource = Resource{ServiceAccountKind, u.ID}
	case scope.everywhere && u.FederationID == "":
		c.op.Personal = true
	case len(scope.organizations) == 1:
		c.op.Resource = Resource{OrganizationKind, scope.organizations[0]}
	default:
		c.op.Organizations = scope.organizations
	}
	for _, l := range logins {
		// List only the logins that the caller already knows about. Otherwise an organization could revoke a
		// user's logins repeatedly to learn when the user signs in.
		if isByID || scope.shows(l) {
			c.op.LoginIDs = append(c.op.LoginIDs, l.ID)
		}
	}
}

func noLogin() *Error {
	return &Error{
		Reason:  apierr.ResourceNotFound,
		Detail:  apierr.ResourceType("refresh_token"),
		Message: "there is no such refresh token",
		Fix:     "it may have been revoked already",
	}
}

// selectLogins returns the selected logins and their user.
func (c *change) selectLogins(f *LoginFilter) (userID string, selected []*Login, err error) {
	if f.ID == "" && f.RefreshToken == "" {
		userID = f.UserID
		if userID == "" {
			userID = c.caller.Subject.ID
		}
		all, err := loginsAt(c.view, userID, c.view.Watermark())
		return userID, slices.DeleteFunc(all, func(l *Login) bool {
			otherClient := f.ClientID != "" && l.ClientID != f.ClientID
			otherAgent := f.UserAgent != "" && l.UserAgent != f.UserAgent
			return otherClient || otherAgent
		}), err
	}

	// The filter names one login. A refresh token selects its login only if its secret is correct.
	id := f.ID
	if id == "" {
		id, _ = credential.LoginOf(f.RefreshToken)
	}
	var l Login
	found, err := c.load(loginKey(id), &l)
	if err == nil && found && f.ID == "" {
		found = subtle.ConstantTimeCompare(credential.HashRefreshToken(f.RefreshToken), l.Hash) == 1
	}
	if err != nil || !found {
		return "", nil, orElse(err, noLogin())
	}
	return l.UserID, []*Login{&l}, nil
}
