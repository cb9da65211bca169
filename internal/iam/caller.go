package iam

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/tuple"
)

// Caller is an authenticated subject, or an anonymous one.
type Caller struct {
	Subject      Subject // zero = anonymous
	Impersonator Subject // the account that requested the token for Subject; zero = Subject itself
	KeyID        string  // API key, static access key, or credential that the token was made with, "" = none
	TokenID      string
	ExpiresAt    int64  // of the token or key, Unix seconds, 0 = never
	SessionName  string // of an ephemeral access key, for logs

	scoped bool     // an API key: it can be used only for permissions in its scopes
	scopes []string // none = the default ones

	revokedIn    []string // Login.RevokedIn of the token's login
	organization string   // only of tokens; see TokenSubject

	subjects  []tuple.Subject     // Subject and the system groups that contain it
	dependsOn []authz.Requirement // the records that this Caller was derived from
	until     int64               // when the derivation expires, Unix nanoseconds, 0 = never
	usedAt    atomic.Int64        // last time that was passed to lastUses, Unix nanoseconds
}

// IsAnonymous reports whether the call carries no authentication.
func (c *Caller) IsAnonymous() bool { return c.Subject == Subject{} }

var (
	allUsers      = Subject{System, AllUsers}.tuple()
	authenticated = Subject{System, AllAuthenticatedUsers}.tuple()
)

// caller returns the caller that a token authenticates at a view, and counts the
// authentication; "" is anonymous. The result is shared: do not change it.
func (s *Service) caller(v *authz.ReservedView, token string) (*Caller, error) {
	if token == "" {
		return anonymous, nil
	}
	c, claims, err := s.callerOfToken(v, token)
	s.credentials.countClaims(claims, err)
	return c, err
}

// callerOfCall is like caller, but counts one authentication for each call, although changes
// that are tried again authenticate their caller again.
func (s *Service) callerOfCall(v *authz.ReservedView, call *Call) (*Caller, error) {
	if call.isCounted && call.Token != "" {
		c, _, err := s.callerOfToken(v, call.Token)
		return c, err
	}
	call.isCounted = true
	return s.caller(v, call.Token)
}

// callerOfToken returns no claims if the token is invalid.
func (s *Service) callerOfToken(v *authz.ReservedView, token string) (*Caller, *credential.Claims, error) {
	claims, err := s.verifyToken(v, token)
	if err != nil {
		return nil, nil, err
	}
	c, err := s.callerWith(v, callerKey{claims: claims}, claims, "")
	return c, claims, err
}

// callerWith returns the caller that valid claims name. session is the name of a session, if
// the claims are of a session token.
func (s *Service) callerWith(v *authz.ReservedView, key callerKey, claims *credential.Claims, session string) (*Caller, error) {
	if c := s.callers.find(v, key); c != nil {
		return c, nil
	}
	c := &Caller{
		Subject: Subject{SubjectType(claims.SubjectType), claims.SubjectID}, KeyID: claims.KeyID,
		Impersonator: Subject{SubjectType(claims.ImpersonatorType), claims.ImpersonatorID},
		TokenID:      claims.ID, ExpiresAt: claims.ExpiresAt, SessionName: session,
	}
	if err := c.mustNotBeRevoked(v); err != nil {
		return nil, err
	}
	for _, who := range []Subject{c.Subject, c.Impersonator} {
		if err := c.mustBeUsable(v, who); err != nil {
			return nil, err
		}
	}
	if err := c.mustHaveCredential(v, claims); err != nil {
		return nil, err
	}
	if c.Subject.Type != UserAccount {
		path, _, err := homeOf(v, c.Subject, "")
		if err != nil {
			return nil, err
		}
		if len(path) > 0 {
			c.organization = path[len(path)-1].ID
		}
	}
	return c, s.complete(v, key, c)
}

// mustHaveCredential refuses a token if the credential that it was made with has ended.
// The prefix of its ID shows its type.
func (c *Caller) mustHaveCredential(v *authz.ReservedView, claims *credential.Claims) error {
	switch {
	case c.KeyID == "":
		return nil
	case strings.HasPrefix(c.KeyID, federatedCredentialPrefix):
		return c.mustBeFederated(v, claims)
	case strings.HasPrefix(c.KeyID, loginPrefix):
		return c.mustHaveLogin(v, c.KeyID)
	}
	if _, ok := v.Record(keyKey(c.KeyID)); !ok {
		return newError(apierr.KeyDeleted, "the key that was used to create the token has been deleted", "create a token with another key")
	}
	c.dependsOn = append(c.dependsOn, authz.Requirement{Kind: authz.RecordUnchanged, Record: keyKey(c.KeyID)})
	return nil
}

var anonymous = &Caller{subjects: []tuple.Subject{allUsers}}

// complete adds the caller's system groups and caches the caller.
func (s *Service) complete(v *authz.ReservedView, key callerKey, c *Caller) error {
	implied, err := s.implied(v, c.Subject)
	if err != nil {
		return err
	}
	c.subjects = append([]tuple.Subject{c.Subject.tuple()}, implied...)
	s.callers.put(v, key, c)
	return nil
}

// callerOf returns a caller that another service has authenticated.
func (s *Service) callerOf(v *authz.ReservedView, who Subject) (*Caller, error) {
	switch {
	case who == (Subject{}) || who == Subject{System, AllUsers}:
		return anonymous, nil
	case who.Type == GroupSubject || who.Type == System:
		return nil, invalid("subject", who.String(), "the caller must be a user or a service account", "send one of these, or none for an anonymous caller")
	}
	key := callerKey{subject: who}
	if c := s.callers.find(v, key); c != nil {
		return c, nil
	}
	if err := who.check("subject"); err != nil {
		return nil, err
	}
	c := &Caller{Subject: who}
	if err := c.mustBeUsable(v, who); err != nil {
		return nil, err
	}
	return c, s.complete(v, key, c)
}

// verifyToken verifies a token's signature and lifetime.
func (s *Service) verifyToken(v *authz.ReservedView, token string) (*credential.Claims, error) {
	ring, err := s.keyring(v)
	if err != nil {
		return nil, err
	}
	claims, err := s.tokens.Verify(token, ring.public)
	if err != nil && credential.IsAPIKey(token) {
		return nil, newError(apierr.InvalidToken, "The token is an API key", "use an IAM token")
	}
	if err != nil {
		return nil, newError(apierr.InvalidToken, "The token is invalid: "+err.Error(), "get a new one")
	}
	if claims.ExpiresAt <= v.Time/1e9 {
		return nil, newError(apierr.TokenExpired, "The token has expired", "get a new one")
	}
	return claims, nil
}

func (c *Caller) mustNotBeRevoked(v *authz.ReservedView) error {
	for _, key := range revocations(c.TokenID) {
		if _, revoked := v.Record(key); revoked {
			return newError(apierr.TokenRevoked, "The token has been revoked", "get a new one")
		}
		c.dependsOn = append(c.dependsOn, authz.Requirement{Kind: authz.RecordIs, Record: key})
	}
	return nil
}

// mustBeUsable refuses a subject that does not exist or may not authenticate.
func (c *Caller) mustBeUsable(v *authz.ReservedView, who Subject) error {
	if who == (Subject{}) {
		return nil
	}
	key := accountKey(who.ID)
	if who.Type != ServiceAccount {
		key = userKey(who.ID)
	}
	found, federation, err := isKnown(v, key, who)
	if err != nil {
		return err
	}
	if federation != "" {
		f, err := federationAt(v, federation)
		if err != nil {
			return err
		}
		found = found && (f == nil || !f.Deleting)
		c.dependsOn = append(c.dependsOn, authz.Requirement{Kind: authz.RecordUnchanged, Record: federationKey(federation)})
	}
	if !found {
		return newError(apierr.AccountDeleted, who.String()+" does not exist", "check the ID, or use another account")
	}
	expiresAt, err := mustNotBeDisabled(v, who)
	if err != nil {
		return err
	}
	if expiresAt != 0 && (c.until == 0 || expiresAt < c.until) {
		c.until = expiresAt
	}
	c.dependsOn = append(c.dependsOn,
		authz.Requirement{Kind: authz.RecordUnchanged, Record: key},
		authz.Requirement{Kind: authz.RecordUnchanged, Record: disabledKey(who.ID)})
	return nil
}

// isKnown reports whether a service account or a user of this type exists, and returns the
// federation of a federated user.
func isKnown(v *authz.ReservedView, key string, who Subject) (exists bool, federation string, err error) {
	if who.Type == ServiceAccount {
		_, ok := v.Record(key)
		return ok, "", nil
	}
	var u User
	found, err := load(v, key, &u)
	return found && u.Type == who.Type, u.FederationID, err
}

// disabled says why an account may not authenticate. Accounts without this record may.
type disabled struct {
	Suspended bool  `json:"suspended,omitempty"`
	ExpiresAt int64 `json:"expiresAt,omitempty"` // Unix nanoseconds, 0 = never
}

// mustNotBeDisabled refuses a suspended or expired account. It returns when the account expires, in
// Unix nanoseconds, 0 = never.
func mustNotBeDisabled(v *authz.ReservedView, who Subject) (expiresAt int64, err error) {
	var o disabled
	_, err = load(v, disabledKey(who.ID), &o)
	switch {
	case err != nil:
		return 0, err
	case o.Suspended:
		return 0, newError(apierr.AccountSuspended, who.String()+" is suspended", "reactivate it first")
	case o.ExpiresAt != 0 && o.ExpiresAt <= v.Time:
		return 0, newError(apierr.AccountExpired, who.String()+" has expired", "extend its expiry")
	}
	return o.ExpiresAt, nil
}

// implied returns the system groups of a subject. A subject that is not stored is
// only in the public groups.
func (s *Service) implied(v *authz.ReservedView, who Subject) ([]tuple.Subject, error) {
	if who == (Subject{}) {
		return nil, nil
	}
	out := []tuple.Subject{allUsers, authenticated}
	if who.Type != UserAccount && who.Type != FederatedUser {
		return out, nil
	}
	var u User
	if _, err := load(v, userKey(who.ID), &u); err != nil {
		return nil, err
	}
	for _, id := range u.Organizations {
		out = append(out, Subject{System, "group:organization:" + id + ":users"}.tuple())
	}
	if u.FederationID != "" {
		out = append(out, Subject{System, "group:federation:" + u.FederationID + ":users"}.tuple())
	}
	return out, nil
}

// identities returns the caller with its system groups. A Caller that was not looked up
// counts as anonymous.
func (c *Caller) identities() []tuple.Subject {
	if c.subjects == nil {
		return anonymous.subjects
	}
	return c.subjects
}

// Authenticate returns the caller that a token authenticates.
func (s *Service) Authenticate(ctx context.Context, token string, at authz.Consistency) (*Caller, error) {
	if token == "" {
		return nil, newError(apierr.NoToken, "the IAM token is missing", "send an IAM token")
	}
	v, err := s.view(ctx, at)
	if err != nil {
		return nil, err
	}
	return s.caller(v, token)
}

// TokenSubject returns the subject of a token that is valid by local data, otherwise "", and the
// organization that has created it, "" for a user account. It is for accounting, never for decisions.
func (s *Service) TokenSubject(ctx context.Context, token string) (subject, organization string) {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Any})
	if err != nil {
		return "", ""
	}
	c, _, err := s.callerOfToken(v, token)
	if err != nil {
		return "", ""
	}
	return c.Subject.String(), c.organization
}

func isUnknownTenant(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.Reason == apierr.UnknownTenant
}
