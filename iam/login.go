package iam

import (
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// Login is the stored state of one sign-in. A user gets a login in exchange for an ID token, and
// can then use its refresh token to get IAM tokens. A login is never extended, because only a new
// sign-in shows that the identity provider still accepts the user.
type Login struct {
	ID     string `json:"id"`
	UserID string `json:"userId"`
	// FederationID is the user's federation. It is empty for a user account.
	FederationID string `json:"federationId,omitempty"`
	// Issuer is the identity provider that authenticated the user.
	Issuer string `json:"issuer"`
	// ClientID is the OAuth client that the user signed in with.
	ClientID string `json:"clientId"`
	// Restricted is the value that Provider.Restricted had at sign-in. The login ends when
	// that value changes.
	Restricted int `json:"restricted,omitempty"`
	// Restored is the value of restoredClusterID at sign-in. A later restore from a backup changes that
	// value, which invalidates the login.
	Restored  string `json:"restored,omitempty"`
	UserAgent string `json:"userAgent,omitempty"`
	CreatedAt int64  `json:"createdAt"` // Unix nanoseconds
	// TimeResets counts how often an operator had reset the cluster's time at sign-in. Another reset
	// invalidates the login.
	TimeResets uint32 `json:"timeResets,omitempty"`
	// AgeChanges is the value that Provider.AgeChanges had at sign-in.
	AgeChanges uint32 `json:"ageChanges,omitempty"`
	// ExpiresAt is the latest time at which the login ends, in Unix nanoseconds. Changes to the provider's
	// settings can end the login earlier. Login.end returns the effective time.
	ExpiresAt int64 `json:"expiresAt"`
	// Hash is the hash of the refresh token. It is nil for a login to the web console.
	Hash []byte `json:"hash"`

	// RevokedIn lists the IDs of the organizations in which the login has been revoked. The login stays valid
	// in the user's other organizations. Some revocations are stored in User.Revocations instead; call
	// applyRevocations to merge them into this list.
	RevokedIn []string `json:"revokedIn,omitempty"`
	// LastRevocation is the highest sequence number in User.Revocations at the time of the sign-in. Only
	// later revocations apply to this login.
	LastRevocation int `json:"lastRevocation,omitempty"`

	// LastUsedAt is the time of the last use in Unix nanoseconds, or 0 if none is recorded.
	LastUsedAt int64 `json:"-"`
}

const (
	// maxLogins limits the logins of one user. Logins to the web console are counted
	// separately, with the same limit.
	maxLogins    = 20
	maxUserAgent = 256 // bytes
)

const loginRecords = "login/"

func loginKey(id string) string { return loginRecords + id }

// loginsOf returns the object whose tuples list the logins of a user.
func loginsOf(userID string) tuple.Object {
	return tuple.Object{Type: expiryType, ID: "logins/" + userID}
}

// listEntry returns the tuple that adds the login to the list of the user's logins.
func (l *Login) listEntry() tuple.Tuple {
	return tuple.Tuple{Object: loginsOf(l.UserID), Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: loginKey(l.ID)}}
}

// isConsole reports whether this is a login to the web console, which has no refresh token.
func (l *Login) isConsole() bool { return l.Hash == nil }

// subject returns the user who signed in.
func (l *Login) subject() Subject {
	if l.FederationID == "" {
		return Subject{UserAccount, l.UserID}
	}
	return Subject{FederatedUser, l.UserID}
}

// loginsAt returns the user's logins that are valid at the given time, oldest first.
//
// When selecting logins to revoke, pass v.Watermark() as the time. That also selects recently expired logins,
// which setting the cluster's time back could revive.
func loginsAt(v *authz.ReservedView, userID string, now int64) ([]*Login, error) {
	var u User
	if _, err := load(v, userKey(userID), &u); err != nil {
		return nil, err
	}
	var out []*Login
	for t := range v.Tuples(entriesOf(loginsOf(userID))) {
		var l Login
		if found, err := load(v, t.Subject.ID, &l); err != nil {
			return nil, err
		} else if !found {
			continue
		}
		var err error
		if l.ExpiresAt, err = l.end(v); err != nil {
			return nil, err
		}
		if l.ExpiresAt <= now {
			continue
		}
		if l.LastUsedAt, err = lastUse(v, l.ID); err != nil {
			return nil, err
		}
		l.applyRevocations(&u)
		out = append(out, &l)
	}
	slices.SortFunc(out, func(a, b *Login) int { return cmp.Or(cmp.Compare(a.CreatedAt, b.CreatedAt), cmp.Compare(a.ID, b.ID)) })
	return out, nil
}

// dropEndedLogins deletes up to maxLogins of a user's stored logins that have ended, given the list of logins
// that are still valid. Ended logins do not count toward the user's limit, so without this cleanup they could
// pile up until they expire.
func (c *change) dropEndedLogins(userID string, current []*Login) {
	n := 0
	for t := range c.view.Tuples(entriesOf(loginsOf(userID))) {
		id := strings.TrimPrefix(t.Subject.ID, loginRecords)
		if n < maxLogins && !slices.ContainsFunc(current, func(l *Login) bool { return l.ID == id }) {
			c.dropLogin(&Login{ID: id})
			n++
		}
	}
}

// dropLogin deletes a login, and removes it from its user's list of logins and from the expiry index.
func (c *change) dropLogin(l *Login) {
	c.drop(loginKey(l.ID))
	c.drop(lastUseKey(l.ID))
	for t := range c.view.Tuples(tuple.Filter{Type: expiryType, SubjectType: recordType, SubjectID: loginKey(l.ID), SubjectRelation: tuple.NonUserset}) {
		c.remove(t)
	}
}

// Session holds the tokens that a successful sign-in or refresh returns.
type Session struct {
	// Token is the IAM token.
	Token string
	// ExpiresAt is the expiry of Token in Unix seconds.
	ExpiresAt int64
	// ExpiresIn is the number of seconds for which Token is valid.
	ExpiresIn int64
	// RefreshToken is set only if the call has started a new login that can be refreshed.
	RefreshToken string
}

// login verifies an ID token, starts a login for its user, and returns the login's tokens. For user accounts,
// federationID is empty.
func (s *Service) login(ctx context.Context, call *Call, federationID, idToken string) (session *Session, err error) {
	defer func() { s.reportUse(TokenCreated, idTokenCredential, "", "", err) }()

	for range maxAttempts {
		view, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
		if err != nil {
			return nil, err
		}
		p, err := providerAt(view, federationID)
		if err != nil {
			return nil, err
		}
		if !p.isSet() {
			return nil, unknownAudience(federationID)
		}

		// Only sign-ins to the web console have a code verifier. Their ID token must have been issued to the
		// console's OAuth client.
		if call.codeVerifier != "" {
			p.ClientIDs = []string{p.consoleClient()}
		}
		claims, err := s.verifyIDToken(ctx, call, &p, idToken)
		if err != nil {
			return nil, err
		}

		c := s.systemChange(ctx, view)
		c.write.IsMaintenance = false
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: providerKey(federationID)})
		claims.TrustEmail = p.TrustEmail
		l, refreshToken, err := c.login(call, federationID, &p, claims)
		if err != nil {
			return nil, asSignedTokenError(err)
		}

		token, err := c.commitSignIn(l.subject(), call.Address)
		if isConflict(err) {
			continue
		}
		if err != nil {
			return nil, err
		}

		// Read a view that includes the new login and, if it was just created, the user.
		if view, err = s.view(ctx, authz.Consistency{Mode: authz.AtLeast, Token: token}); err != nil {
			return nil, err
		}
		session, err := s.session(view, call, l)
		if err != nil {
			return nil, err
		}
		session.RefreshToken = refreshToken
		return session, nil
	}
	return nil, &Error{Reason: apierr.WriteConflict, Message: "the logins of this user keep changing", Fix: "try again later"}
}

// verifyIDToken returns the claims of an ID token that may start a login.
func (s *Service) verifyIDToken(ctx context.Context, call *Call, p *Provider, idToken string) (*oidc.Claims, error) {
	claims, err := s.issuersOf(p.OrganizationID).Verify(ctx, p.Issuer, p.ClientIDs, idToken)
	if err != nil {
		return nil, asUnverifiedTokenError(err)
	}
	if call.codeVerifier != "" {
		err = claims.CheckNonce(call.codeVerifier)
	}
	return claims, cmp.Or(claims.CheckClient(p.ClientIDs), err)
}

func issuerBusy() *Error {
	return newError(apierr.IssuerUnavailable, oidc.ErrTooManyWaiters.Error(), "try again later")
}

// asUnverifiedTokenError wraps an error from contacting the issuer in an *IDTokenError with IsSigned false.
// This hides the reason from the sender, who could otherwise use the errors to probe the server's network. An
// *IDTokenError or *Error is returned unchanged, and a call that could not wait for the issuer gets a retryable error.
func asUnverifiedTokenError(err error) error {
	if errors.Is(err, oidc.ErrTooManyWaiters) {
		return issuerBusy()
	}

	var tokenErr *IDTokenError
	var iamErr *Error
	if errors.As(err, &tokenErr) || errors.As(err, &iamErr) {
		return err
	}
	return &IDTokenError{Err: err}
}

// asSignedTokenError converts a "not found" or "unauthenticated" error about an ID token's subject
// into an *IDTokenError. The token's signature has been verified, so the sender may learn the
// reason.
func asSignedTokenError(err error) error {
	var e *Error
	if errors.As(err, &e) && (e.Code() == apierr.CodeNotFound || e.Code() == apierr.CodeUnauthenticated) {
		return &IDTokenError{IsSigned: true, Err: err}
	}
	return err
}

// login collects the writes that create a login from verified claims. It returns the login and its refresh
// token. A login to the web console has no refresh token. If the user has too many logins, the oldest are
// deleted.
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

	user, err := c.userOf(federationID, p, claims)
	if err != nil {
		return nil, "", err
	}
	if err := c.setMappedGroups(user, mapping, p, claims); err != nil {
		return nil, "", err
	}

	// Create the login. A login to the web console is short and has no refresh token.
	now := c.view.Time
	age := p.maxLoginAge()
	login := &Login{
		ID:             credential.NewID(loginPrefix),
		UserID:         user.ID,
		FederationID:   federationID,
		Issuer:         p.Issuer,
		ClientID:       p.clientOf(claims),
		Restricted:     p.Restricted,
		AgeChanges:     p.AgeChanges,
		Restored:       restoredClusterID(c.view),
		UserAgent:      shortText(call.UserAgent, maxUserAgent),
		CreatedAt:      now,
		TimeResets:     c.view.TimeResets(),
		LastRevocation: user.lastRevocation(),
	}

	var token string
	if call.codeVerifier == "" {
		token = credential.NewRefreshToken(login.ID)
		login.Hash = credential.HashRefreshToken(token)
	} else {
		age = min(age, consoleLoginAge)
	}
	login.ExpiresAt = now + int64(age)

	// Store the new login, first evicting the user's oldest logins of the same type if the limit is reached.
	all, err := loginsAt(c.view, user.ID, c.view.Watermark())
	if err != nil {
		return nil, "", err
	}
	c.dropEndedLogins(user.ID, all)
	all = slices.DeleteFunc(all, func(other *Login) bool { return other.isConsole() != login.isConsole() })
	for len(all) >= maxLogins {
		c.dropLogin(all[0])
		all = all[1:]
	}

	c.write.Require = append(c.write.Require, c.relationUnmodified(loginsOf(user.ID), holdsRelation))
	c.put(loginKey(login.ID), login)
	c.add(login.listEntry())
	c.expire(loginKey(login.ID), age)
	return login, token, c.setLoginEvent(call, login)
}

// completeClaims fetches missing claims from the issuer's UserInfo endpoint. It does so only if the sign-in
// needs the user's name, groups or email address and the ID token lacks them. If the request fails, the
// sign-in continues only if the missing claims are optional.
func (c *change) completeClaims(accessToken, federationID string, p *Provider, m *GroupMapping, claims *oidc.Claims) error {
	f, err := federationAt(c.view, federationID)
	if err != nil || accessToken == "" {
		return err
	}
	_, nameErr := p.nameIn(claims)
	needsGroups := len(m.activeItems()) > 0 && claims.Lacks(p.groupsClaim())
	required := nameErr != nil || needsGroups
	wantsEmail := f != nil && f.CreateUsers && claims.Lacks("email")
	wanted := needsGroups || claims.Lacks(p.nameClaim()) || wantsEmail
	if !wanted {
		return nil
	}
	err = c.s.issuersOf(p.OrganizationID).AddUserInfo(c.ctx, p.Issuer, claims, accessToken)
	// An *IDTokenError means that the access token belongs to another user, which is never tolerated.
	var rejected *IDTokenError
	if err == nil || (!required && !errors.As(err, &rejected)) {
		return nil
	}
	return asUnverifiedTokenError(err)
}

// userOf returns the user identified by the verified claims. If there is no such user and the federation has
// CreateUsers set, it creates the user.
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

	if _, err := c.requireActive(Resource{OrganizationKind, f.OrganizationID}); err != nil {
		return nil, err
	}
	return c.createFederatedUser(f, name, verifiedEmail(claims))
}

func unknownUser(name string) *Error {
	return &Error{
		Reason:  apierr.ResourceNotFound,
		Detail:  apierr.ResourceType("user"),
		Value:   name,
		Message: fmt.Sprintf("there is no user %q", name),
		Fix:     "have an administrator add you",
	}
}

// usableUser loads a user and returns an error if the user is suspended or does not exist.
func (c *change) usableUser(id string) (*User, error) {
	var u User
	if found, err := c.load(userKey(id), &u); err != nil || !found {
		return nil, orNotFound(err, Resource{userKind, id})
	}
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: disabledKey(id)})
	_, err := requireEnabled(c.view, u.Subject())
	return &u, err
}

// shortText makes a client's text safe to store. It truncates the text to maxBytes and drops
// invalid UTF-8. If unprintable characters remain, it returns "".
func shortText(text string, maxBytes int) string {
	text = strings.ToValidUTF8(text[:min(len(text), maxBytes)], "")
	if !isText(text, maxBytes) {
		return ""
	}
	return text
}

// session issues an IAM token for a login.
func (s *Service) session(v *authz.ReservedView, call *Call, l *Login) (*Session, error) {
	who := l.subject()
	claims := credential.Claims{SubjectType: string(who.Type), SubjectID: who.ID, KeyID: l.ID}
	token, expiresAt, err := s.mint(v, claims, l.ExpiresAt/1e9)
	if err != nil {
		return nil, err
	}
	call.Seen = v.Token
	s.uses.record(l.ID, v.Time)
	return &Session{Token: token, ExpiresAt: expiresAt, ExpiresIn: expiresAt - v.Time/1e9}, nil
}

func loginEnded() *Error {
	return detailedError(apierr.IAMTokenRevoked, apierr.ResourceLogin, "the login has ended", "sign in again")
}

// requireLogin rejects a caller whose login has expired, was revoked, or has ended because the identity
// provider's settings changed. It also makes p expire no later than the login.
func (p *Principal) requireLogin(v *authz.ReservedView, id string) error {
	var l Login
	found, err := load(v, loginKey(id), &l)
	if err != nil || !found {
		return orElse(err, loginEnded())
	}
	end, err := l.end(v)
	if err != nil || end <= v.Time {
		return orElse(err, loginEnded())
	}

	if p.validUntil == 0 || end < p.validUntil {
		p.validUntil = end
	}
	p.ExpiresAt = min(p.ExpiresAt, end/1e9)

	// requireUsable has already added the user's record to p.dependsOn.
	u, err := userAt(v, l.UserID)
	if err != nil {
		return err
	}
	l.applyRevocations(u)
	p.revokedIn = l.RevokedIn

	// If a service account's token has a login, the login belongs to a user who is impersonating the account.
	// Reject the token if that login was revoked in the account's organization.
	if p.Subject.Type == ServiceAccount {
		if revoked, err := p.isRevokedOn(v, Resource{ServiceAccountKind, p.Subject.ID}); err != nil || revoked {
			return orElse(err, loginEnded())
		}
	}

	p.dependsOn = append(p.dependsOn,
		authz.Requirement{Kind: authz.RecordUnchanged, Record: loginKey(id)},
		authz.Requirement{Kind: authz.RecordUnchanged, Record: providerKey(l.FederationID)})
	return nil
}

// Refresh exchanges a refresh token for an IAM token. The IAM token is valid no longer than the
// login that the refresh token belongs to.
func (s *Service) Refresh(ctx context.Context, call *Call, token string) (session *Session, err error) {
	defer func() { s.reportUse(TokenCreated, refreshTokenCredential, "", "", err) }()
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
	if err != nil || !found {
		return nil, orElse(err, invalidRefreshToken())
	}
	hashMatches := subtle.ConstantTimeCompare(credential.HashRefreshToken(token), l.Hash) == 1
	if !hashMatches || l.ExpiresAt <= v.Time || isFromFuture(v, l.CreatedAt) {
		return nil, invalidRefreshToken()
	}
	l.ExpiresAt, err = l.end(v)
	// Compare whole seconds, because that is the precision of a token's expiry.
	if err != nil || l.ExpiresAt/1e9 <= v.Time/1e9 {
		return nil, orElse(err, loginEnded())
	}
	return s.session(v, call, &l)
}

func invalidRefreshToken() *Error {
	return detailedError(apierr.InvalidCredentials, apierr.Case("invalid_refresh_token"),
		"the refresh token is invalid, has expired or was revoked", "sign in again")
}
