package iam

import (
	"context"
	"crypto/subtle"
	"slices"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// Logins lists the logins of a user ("" = the caller), oldest first. For other users, the
// caller needs the permission iam.refreshTokens.list on each of the user's organizations.
func (s *Service) Logins(ctx context.Context, call *Call, userID string, p Page) ([]*Login, string, error) {
	l, err := s.list(ctx, call, p, "logins "+userID)
	if err != nil {
		return nil, "", err
	}
	if userID == "" {
		userID = l.caller.Subject.ID
	}
	if userID != l.caller.Subject.ID {
		u, err := userAt(l.now, userID)
		if err != nil {
			return nil, "", err
		}
		for _, in := range u.organizations() {
			if err := l.mustHave(ctx, "iam.refreshTokens.list", in); err != nil {
				return nil, "", err
			}
		}
	}
	all, err := loginsAt(l.view, userID)
	if err != nil {
		return nil, "", err
	}
	from, to, next := l.cut(len(all))
	return all[from:to], next, nil
}

// organizations returns the organizations of the user. To manage their logins, others need the
// permission on each of them: otherwise an organization could add foreign users and then end
// their logins.
func (u *User) organizations() []Resource {
	if len(u.Organizations) == 0 {
		return []Resource{{OrganizationKind, ""}}
	}
	var all []Resource
	for _, id := range u.Organizations {
		all = append(all, Resource{OrganizationKind, id})
	}
	return all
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
// For other users, the caller needs the permission iam.refreshTokens.revoke on each of the
// user's organizations, or the refresh token.
func (s *Service) RevokeLogins(ctx context.Context, call *Call, f LoginFilter) (*Operation, error) {
	return s.change(ctx, call, "RevokeRefreshToken", "Revoke refresh tokens", func(c *change) error {
		userID, selected, err := c.selectLogins(&f)
		if err != nil {
			return err
		}
		var u User
		if found, err := load(c.view, userKey(userID), &u); err != nil {
			return err
		} else if found {
			c.op.Resource = u.organizations()[0]
		}
		if userID != c.caller.Subject.ID && f.RefreshToken == "" {
			for _, in := range u.organizations() {
				if err := c.require("iam.refreshTokens.revoke", in); err != nil {
					return err
				}
			}
		}
		c.write.Reserved = true
		c.op.SubjectIDs = []string{userID}
		for _, l := range selected {
			c.dropLogin(l)
			c.op.LoginIDs = append(c.op.LoginIDs, l.ID)
		}
		return nil
	})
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
		return "", nil, orElse(err, &Error{Code: authz.NotFound, Reason: "LOGIN_NOT_FOUND", Message: "there is no such refresh token", Fix: "it may have been revoked already"})
	}
	return l.UserID, []*Login{&l}, nil
}
