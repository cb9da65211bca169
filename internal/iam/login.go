package iam

import (
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/internal/oidc"
	"github.com/pemba-authz/pemba/tuple"
)

// Login is what a user gets for an ID token: a refresh token, and IAM tokens for it. It is never
// extended: only a new sign-in shows that the identity provider still accepts the user.
type Login struct {
	ID           string `json:"id"`
	UserID       string `json:"userId"`
	FederationID string `json:"federationId,omitempty"` // "" = user account
	Issuer       string `json:"issuer"`                 // that authenticated the user
	ClientID     string `json:"clientId"`               // of the application, at the issuer
	Restricted   int    `json:"restricted,omitempty"`   // Provider.Restricted at the beginning
	Restored     string `json:"restored,omitempty"`     // restoredAs at the beginning
	UserAgent    string `json:"userAgent,omitempty"`
	CreatedAt    int64  `json:"createdAt"` // Unix nanoseconds
	ExpiresAt    int64  `json:"expiresAt"` // Unix nanoseconds; the stored value is an upper bound, see end
	Hash         []byte `json:"hash"`      // of the refresh token; nil = a login of the console

	// RevokedIn has the IDs of the organizations in which the login is no longer valid. It stays
	// valid in the user's others. See revokeLogin.
	RevokedIn []string `json:"revokedIn,omitempty"`

	LastUsedAt int64 `json:"-"` // Unix nanoseconds, 0 = never; see lastuse.go
}

const (
	maxLogins    = 20  // of a user, and as many in the console
	maxUserAgent = 256 // bytes
)

const loginRecords = "login/"

func loginKey(id string) string { return loginRecords + id }

// loginsOf is the object that lists the logins of a user.
func loginsOf(userID string) tuple.Object {
	return tuple.Object{Type: expiryType, ID: "logins/" + userID}
}

// listed returns the tuple that adds the login to the list of the user's logins.
func (l *Login) listed() tuple.Tuple {
	return tuple.Tuple{Object: loginsOf(l.UserID), Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: loginKey(l.ID)}}
}

// isConsole reports whether the login is of the web console, and so has no refresh token.
func (l *Login) isConsole() bool { return l.Hash == nil }

// subject returns the user.
func (l *Login) subject() Subject {
	if l.FederationID == "" {
		return Subject{UserAccount, l.UserID}
	}
	return Subject{FederatedUser, l.UserID}
}

// loginsAt returns the logins of a user that have not ended, oldest first.
func loginsAt(v *authz.ReservedView, userID string) ([]*Login, error) {
	var out []*Login
	o := loginsOf(userID)
	for t := range v.Tuples(tuple.Filter{Type: o.Type, ID: o.ID, Relation: holdsRelation}) {
		var l Login
		if found, err := load(v, t.Subject.ID, &l); err != nil {
			return nil, err
		} else if !found {
			continue
		}
		var err error
		if l.ExpiresAt, err = l.end(v); err != nil {
			return nil, err
		} else if l.ExpiresAt <= v.Time {
			continue
		}
		if l.LastUsedAt, err = lastUse(v, l.ID); err != nil {
			return nil, err
		}
		out = append(out, &l)
	}
	slices.SortFunc(out, func(a, b *Login) int { return cmp.Or(cmp.Compare(a.CreatedAt, b.CreatedAt), cmp.Compare(a.ID, b.ID)) })
	return out, nil
}

// dropEndedLogins deletes the logins of a user that are not among current. Otherwise they would
// stay until their stored expiry, without counting toward maxLogins.
func (c *change) dropEndedLogins(userID string, current []*Login) {
	o, n := loginsOf(userID), 0
	for t := range c.view.Tuples(tuple.Filter{Type: o.Type, ID: o.ID, Relation: holdsRelation}) {
		id := strings.TrimPrefix(t.Subject.ID, loginRecords)
		if n < maxLogins && !slices.ContainsFunc(current, func(l *Login) bool { return l.ID == id }) {
			c.dropLogin(&Login{ID: id})
			n++
		}
	}
}

// dropLogin deletes a login and removes it from the lists of its user and of expiring records.
func (c *change) dropLogin(l *Login) {
	c.drop(loginKey(l.ID))
	c.drop(lastUseKey(l.ID))
	for t := range c.view.Tuples(tuple.Filter{Type: expiryType, SubjectType: recordType, SubjectID: loginKey(l.ID), SubjectRelation: tuple.Plain}) {
		c.remove(t)
	}
}

// Session is what a user can continue with.
type Session struct {
	Token        string // IAM token
	ExpiresAt    int64  // of Token, Unix seconds
	RefreshToken string // of a new login, else ""
}

// login exchanges an ID token for a session of the user whom it names. federationID is ""
// for user accounts.
func (s *Service) login(ctx context.Context, call *Call, federationID, idToken string) (session *Session, err error) {
	defer func() { s.credentials.count(TokenCreated, ofIDToken, "", "", err) }()
	for range maxAttempts {
		v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
		if err != nil {
			return nil, err
		}
		p, err := providerAt(v, federationID)
		if err != nil {
			return nil, err
		}
		if !p.isSet() {
			return nil, unknownAudience(federationID)
		}
		if call.codeVerifier != "" {
			p.ClientIDs = []string{p.consoleClient()}
		}
		claims, err := s.verifyIDToken(ctx, call, &p, idToken)
		if err != nil {
			return nil, err
		}
		c := s.systemChange(ctx, v) // may use the memory reserve: people must sign in to delete data
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: providerKey(federationID)})
		claims.TrustEmail = p.TrustEmail
		l, refreshToken, err := c.login(call, federationID, &p, claims)
		if err != nil {
			return nil, rejected(err)
		}
		token, err := s.tenant.Commit(ctx, authz.Caller{Name: l.subject().String(), Address: call.Address}, c.write)
		if isConflict(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		// The view must have the login and perhaps the user.
		if v, err = s.view(ctx, authz.Consistency{Mode: authz.AtLeast, Token: token}); err != nil {
			return nil, err
		}
		session, err := s.session(v, call, l)
		if err != nil {
			return nil, err
		}
		session.RefreshToken = refreshToken
		return session, nil
	}
	return nil, &Error{Reason: apierr.TooBusy, Message: "the logins of this user keep changing", Fix: "try again later"}
}

// verifyIDToken returns the claims of an ID token that may start a login.
func (s *Service) verifyIDToken(ctx context.Context, call *Call, p *Provider, idToken string) (*oidc.Claims, error) {
	claims, err := s.config.Issuers.Verify(ctx, p.Issuer, p.ClientIDs, idToken)
	if err != nil {
		return nil, unverified(err)
	}
	if call.codeVerifier != "" {
		err = claims.CheckNonce(call.codeVerifier)
	}
	return claims, cmp.Or(claims.CheckClient(p.ClientIDs), err)
}

// unverified makes an error of an issuer one of the ID token: its sender must not learn why
// this server cannot reach an address.
func unverified(err error) error {
	if e, own := (*IDTokenError)(nil), (*Error)(nil); errors.As(err, &e) || errors.As(err, &own) {
		return err
	}
	return &IDTokenError{Err: err}
}

// rejected makes an error about the subject an error of the ID token: its signature is valid,
// so the sender may know the reason.
func rejected(err error) error {
	var e *Error
	if errors.As(err, &e) && (e.Code() == apierr.CodeNotFound || e.Code() == apierr.CodeUnauthenticated) {
		return &IDTokenError{IsSigned: true, Err: err}
	}
	return err
}

// login adds a login of the user whom verified claims name.
func (c *change) login(call *Call, federationID string, p *Provider, claims *oidc.Claims) (*Login, string, error) {
	if err := c.useIDToken(p.Issuer, claims); err != nil {
		return nil, "", err
	}
	mapping, err := c.groupMapping(federationID)
	if err != nil {
		return nil, "", err
	}
	if err := c.completeClaims(call.AccessToken, federationID, p, mapping, claims); err != nil {
		return nil, "", err
	}
	u, err := c.userOf(federationID, p, claims)
	if err != nil {
		return nil, "", err
	}
	if err := c.setMappedGroups(u, mapping, p, claims); err != nil {
		return nil, "", err
	}
	now, age := c.view.Time, p.maxLoginAge()
	l := &Login{
		ID: credential.NewID(loginPrefix), UserID: u.ID, FederationID: federationID, Issuer: p.Issuer, ClientID: p.clientOf(claims), Restricted: p.Restricted, Restored: restoredAs(c.view),
		UserAgent: shortText(call.UserAgent, maxUserAgent), CreatedAt: now,
	}
	var token string
	if call.codeVerifier == "" {
		token = credential.NewRefreshToken(l.ID)
		l.Hash = credential.HashRefreshToken(token)
	} else {
		age = min(age, consoleLoginAge)
	}
	l.ExpiresAt = now + int64(age)
	all, err := loginsAt(c.view, u.ID)
	if err != nil {
		return nil, "", err
	}
	c.dropEndedLogins(u.ID, all)
	all = slices.DeleteFunc(all, func(other *Login) bool { return other.isConsole() != l.isConsole() })
	for len(all) >= maxLogins {
		c.dropLogin(all[0])
		all = all[1:]
	}
	c.write.Require = append(c.write.Require, c.rowUnmodified(loginsOf(u.ID), holdsRelation))
	c.put(loginKey(l.ID), l)
	c.add(l.listed())
	c.expire(loginKey(l.ID), age)
	return l, token, c.setLoginEvent(call, l)
}

// completeClaims reads UserInfo if the ID token lacks a claim that the sign-in uses. If that fails,
// the sign-in continues only if it can do without the claim.
func (c *change) completeClaims(accessToken, federationID string, p *Provider, m *GroupMapping, claims *oidc.Claims) error {
	f, err := federationAt(c.view, federationID)
	if err != nil || accessToken == "" {
		return err
	}
	_, nameless := p.nameIn(claims)
	needsGroups := len(m.activeItems()) > 0 && claims.Lacks(p.groupsClaim())
	required := nameless != nil || needsGroups
	wanted := needsGroups || claims.Lacks(p.nameClaim()) || f != nil && f.CreateUsers && claims.Lacks("email")
	if !wanted {
		return nil
	}
	err = c.s.config.Issuers.AddUserInfo(c.ctx, p.Issuer, claims, accessToken)
	if refused := (*IDTokenError)(nil); err == nil || !required && !errors.As(err, &refused) {
		return nil
	}
	return unverified(err)
}

// userOf returns the user whom verified claims name. Where the federation says so, it creates
// one who does not exist.
func (c *change) userOf(federationID string, p *Provider, claims *oidc.Claims) (*User, error) {
	name, err := p.nameIn(claims)
	if err != nil {
		return nil, err
	}
	if federationID == "" {
		u := User{Type: UserAccount}
		id, found := c.view.Record(nameKey(u.loginScope(), userKind, name))
		if !found {
			return nil, unknownUser(name)
		}
		return c.usableUser(string(id))
	}
	f, err := c.federationRecord(federationID)
	if err != nil {
		return nil, err
	}
	u, err := c.federatedUser(f, name)
	switch {
	case err != nil:
		return nil, err
	case u != nil:
		return c.usableUser(u.ID)
	case !f.CreateUsers:
		return nil, unknownUser(name)
	}
	if _, err := c.activeOrganization(f.OrganizationID); err != nil {
		return nil, err
	}
	c.write.Reserved = false
	return c.createFederatedUser(f, name, verifiedEmail(claims))
}

func unknownUser(name string) *Error {
	return &Error{Reason: apierr.UserNotFound, Value: name, Message: fmt.Sprintf("there is no user %q", name), Fix: "have an administrator add you"}
}

// usableUser returns a user who may authenticate.
func (c *change) usableUser(id string) (*User, error) {
	var u User
	if found, err := c.load(userKey(id), &u); err != nil || !found {
		return nil, orNotFound(err, Resource{userKind, id})
	}
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: disabledKey(id)})
	_, err := mustNotBeDisabled(c.view, u.Subject())
	return &u, err
}

// shortText returns the beginning of a text that a client has sent, without what cannot be
// printed.
func shortText(text string, maxBytes int) string {
	text = strings.ToValidUTF8(text[:min(len(text), maxBytes)], "")
	if !isText(text, maxBytes) {
		return ""
	}
	return text
}

// session makes an IAM token for a login.
func (s *Service) session(v *authz.ReservedView, call *Call, l *Login) (*Session, error) {
	who := l.subject()
	claims := credential.Claims{SubjectType: string(who.Type), SubjectID: who.ID, KeyID: l.ID}
	token, expiresAt, seen, err := s.mint(v, claims, l.ExpiresAt/1e9)
	if err != nil {
		return nil, err
	}
	call.Seen = seen
	s.uses.record(l.ID, v.Time)
	return &Session{Token: token, ExpiresAt: expiresAt}, nil
}

func loginEnded() *Error {
	return newError(apierr.LoginEnded, "the login has ended", "sign in again")
}

// mustHaveLogin refuses a caller whose login has ended, also because the identity provider
// has changed since.
func (c *Caller) mustHaveLogin(v *authz.ReservedView, id string) error {
	var l Login
	found, err := load(v, loginKey(id), &l)
	if err != nil || !found {
		return orElse(err, loginEnded())
	}
	end, err := l.end(v)
	if err != nil || end <= v.Time {
		return orElse(err, loginEnded())
	}
	if c.until == 0 || end < c.until {
		c.until = end
	}
	c.ExpiresAt, c.revokedIn = min(c.ExpiresAt, end/1e9), l.RevokedIn
	if c.Subject.Type == ServiceAccount { // impersonated, and so of no use outside the account's organization
		if revoked, err := c.isRevokedOn(v, Resource{ServiceAccountKind, c.Subject.ID}); err != nil || revoked {
			return orElse(err, loginEnded())
		}
	}
	c.dependsOn = append(c.dependsOn,
		authz.Requirement{Kind: authz.RecordUnchanged, Record: loginKey(id)},
		authz.Requirement{Kind: authz.RecordUnchanged, Record: providerKey(l.FederationID)})
	return nil
}

// Refresh exchanges a refresh token for an IAM token, which ends with the login.
func (s *Service) Refresh(ctx context.Context, call *Call, token string) (session *Session, err error) {
	defer func() { s.credentials.count(TokenCreated, ofRefreshToken, "", "", err) }()
	call.kind = loginEvent
	id, ok := credential.LoginOf(token)
	if !ok {
		return nil, invalidRefreshToken()
	}
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return nil, err
	}
	var l Login
	found, err := load(v, loginKey(id), &l)
	if err != nil || !found || subtle.ConstantTimeCompare(credential.HashRefreshToken(token), l.Hash) == 0 || l.ExpiresAt <= v.Time {
		return nil, orElse(err, invalidRefreshToken())
	}
	if l.ExpiresAt, err = l.end(v); err != nil || l.ExpiresAt/1e9 <= v.Time/1e9 { // tokens last whole seconds
		return nil, orElse(err, loginEnded())
	}
	return s.session(v, call, &l)
}

func invalidRefreshToken() *Error {
	return newError(apierr.InvalidRefreshToken, "the refresh token is invalid, has expired or was revoked", "sign in again")
}
