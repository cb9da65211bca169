package iam

import (
	"context"
	"crypto/subtle"
	"slices"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// Logins lists the logins of a user ("" = the caller), oldest first. For other users, the
// caller needs the permission iam.refreshTokens.list on one of the user's organizations, and sees
// the logins that are valid there. Operators see all.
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
		u, err := userAt(l.now, userID)
		if err != nil {
			return nil, "", err
		}
		if scope, err = s.systemChange(ctx, l.now).as(l.caller).loginScope("iam.refreshTokens.list", u); err != nil {
			return nil, "", err
		}
	}
	all, err := loginsAt(l.view, userID)
	if err != nil {
		return nil, "", err
	}
	all = slices.DeleteFunc(all, scope.excludes)
	from, to, next := l.cut(len(all))
	return all[from:to], next, nil
}

// LoginFilter selects logins of one user: one by its ID or its refresh token, or all with
// the other fields.
type LoginFilter struct {
	ID           string
	RefreshToken string
	UserID       string // "" = the caller
	ClientID     string // "" = all
	UserAgent    string // "" = all
}

// RevokeLogins ends logins with their refresh tokens and IAM tokens. The operation names them.
// The user, operators and callers with the refresh token end them everywhere. Others end them in
// those of the user's organizations on which they have the permission iam.refreshTokens.revoke.
func (s *Service) RevokeLogins(ctx context.Context, call *Call, f LoginFilter) (*Operation, error) {
	return s.change(ctx, call, "RevokeRefreshToken", "Revoke refresh tokens", func(c *change) error {
		userID, selected, err := c.selectLogins(&f)
		if err != nil {
			return err
		}
		u := User{ID: userID}
		if _, err := c.load(userKey(userID), &u); err != nil {
			return err
		}
		scope := loginScope{everywhere: true, organizations: u.Organizations}
		if hasToken := f.ID == "" && f.RefreshToken != ""; userID != c.caller.Subject.ID && !hasToken {
			if scope, err = c.loginScope("iam.refreshTokens.revoke", &u); err != nil {
				return err
			}
		}
		if selected = slices.DeleteFunc(selected, scope.excludes); len(selected) == 0 && f.ID != "" {
			return noLogin()
		}
		if len(scope.organizations) == 1 {
			c.op.Resource = Resource{OrganizationKind, scope.organizations[0]}
		} else {
			c.op.Organizations = scope.organizations
		}
		c.write.Reserved = true
		c.op.SubjectIDs = []string{userID}
		for _, l := range selected {
			c.revokeLogin(l, &u, scope)
			c.op.LoginIDs = append(c.op.LoginIDs, l.ID)
		}
		return nil
	})
}

func noLogin() *Error {
	return &Error{Reason: apierr.LoginNotFound, Message: "there is no such refresh token", Fix: "it may have been revoked already"}
}

// selectLogins returns the selected logins and their user.
func (c *change) selectLogins(f *LoginFilter) (userID string, selected []*Login, err error) {
	if f.ID == "" && f.RefreshToken == "" {
		if userID = f.UserID; userID == "" {
			userID = c.caller.Subject.ID
		}
		all, err := loginsAt(c.view, userID)
		return userID, slices.DeleteFunc(all, func(l *Login) bool {
			return f.ClientID != "" && l.ClientID != f.ClientID || f.UserAgent != "" && l.UserAgent != f.UserAgent
		}), err
	}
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
