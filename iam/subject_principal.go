package iam

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// A Principal is an authenticated subject, or the anonymous subject. It may have used an IAM token, a key or
// a signature. It is not necessarily the sender of the request (an authz.Caller), because a service forwards
// the credentials of its own clients.
type Principal struct {
	// Subject is the authenticated user or service account. It is zero for an anonymous caller.
	Subject Subject
	// Impersonator is the subject that requested a token in order to act as Subject. It is
	// zero if Subject authenticated itself.
	Impersonator Subject
	// KeyID identifies the caller's API key or static access key. For a caller with a token, it identifies
	// the credential that was exchanged for the token. It is empty if there is no such credential.
	KeyID   string
	TokenID string
	// ExpiresAt is the expiry of the token or key in Unix seconds, or 0 if it does not expire.
	ExpiresAt int64
	// SessionName is the name that was given to an ephemeral access key, for use in logs.
	SessionName string

	// scoped is true if the caller used an API key, which is valid only for the permissions
	// in its scopes.
	scoped bool
	scopes []string

	// revokedIn lists the organizations in which the token's login has been revoked.
	revokedIn []string
	// organization is the ID of the organization that the subject belongs to. It is set only for tokens and
	// ephemeral keys. It is empty for user accounts, which can belong to several organizations.
	organization string

	// subjects holds Subject, followed by the system groups that contain it.
	subjects []tuple.Subject
	// dependsOn lists the records that authentication has read. The Principal is valid only
	// while they are unchanged.
	dependsOn []authz.Requirement
	// validUntil is the time in Unix nanoseconds at which the Principal becomes invalid even if no
	// record changes. Zero means never.
	validUntil int64
	// usedAt is the last time of use that was reported to lastUses, in Unix nanoseconds.
	usedAt atomic.Int64
	// privileges caches the result of TokenPrivileges. The cached value cannot go stale, because it is
	// derived from the account's record, which is in dependsOn.
	privileges atomic.Pointer[authz.Privileges]
}

// AuditName returns the name of the caller in the audit trail.
func (p *Principal) AuditName() string {
	if p.Impersonator == (Subject{}) {
		return p.Subject.String()
	}
	return p.Subject.String() + " impersonated by " + p.Impersonator.String()
}

// IsAnonymous reports whether the call carries no authentication.
func (p *Principal) IsAnonymous() bool { return p.Subject == Subject{} }

var (
	allUsers      = Subject{System, AllUsers}.tuple()
	authenticated = Subject{System, AllAuthenticatedUsers}.tuple()
)

// caller authenticates a token at the view v, and counts the authentication in the metrics. An empty token
// yields the anonymous caller. The result is shared and must not be modified.
func (s *Service) caller(v *authz.ReservedView, token string) (*Principal, error) {
	if token == "" {
		return anonymous, nil
	}
	c, claims, err := s.callerOfToken(v, token)
	s.reportClaims(claims, err)
	return c, err
}

// callerOfCall authenticates the token of a call. A change that is retried authenticates
// its caller again, but only the first authentication is counted in the metrics.
func (s *Service) callerOfCall(v *authz.ReservedView, call *Call) (*Principal, error) {
	if call.isCounted && call.Token != "" {
		c, _, err := s.callerOfToken(v, call.Token)
		return c, err
	}
	call.isCounted = true
	return s.caller(v, call.Token)
}

// callerOfToken verifies a token and returns its caller and its claims. The claims are nil
// if the token is malformed, wrongly signed or expired.
func (s *Service) callerOfToken(v *authz.ReservedView, token string) (*Principal, *credential.Claims, error) {
	claims, err := s.verifyToken(v, token)
	if err != nil {
		return nil, nil, err
	}
	c, err := s.callerOfClaims(v, callerKey{claims: claims}, claims, "")
	return c, claims, err
}

// callerOfClaims returns the caller for a token's verified claims, from the cache if possible. It checks that
// the token is not revoked, and that its subject and credential are still valid. The session name is empty
// except for ephemeral access keys.
func (s *Service) callerOfClaims(view *authz.ReservedView, key callerKey, claims *credential.Claims, session string) (*Principal, error) {
	if claims.TimeResets < view.TimeResets() {
		return nil, newError(apierr.IAMTokenExpired, "The token has expired, because an operator has reset the time since it was issued", "get a new one")
	}
	if isFromFuture(view, claims.IssuedAt*1e9) {
		return nil, newError(apierr.IAMTokenExpired, "The token was issued while the clocks were ahead", "get a new one")
	}

	if c := s.callers.find(view, key); c != nil {
		return c, nil
	}

	p := &Principal{
		Subject:      Subject{SubjectType(claims.SubjectType), claims.SubjectID},
		Impersonator: Subject{SubjectType(claims.ImpersonatorType), claims.ImpersonatorID},
		KeyID:        claims.KeyID,
		TokenID:      claims.ID,
		ExpiresAt:    claims.ExpiresAt,
		SessionName:  session,
	}

	if err := p.requireNotRevoked(view); err != nil {
		return nil, err
	}
	for _, who := range []Subject{p.Subject, p.Impersonator} {
		if err := p.requireUsable(view, who); err != nil {
			return nil, err
		}
	}
	if err := p.requireCredential(view, claims); err != nil {
		return nil, err
	}

	if p.Subject.Type != UserAccount {
		path, err := homeOf(view, p.Subject, "")
		if err != nil {
			return nil, err
		}
		if len(path) > 0 {
			p.organization = path[len(path)-1].ID
		}
	}
	return p, s.completeCaller(view, key, p)
}

// isFromFuture reports whether a credential's issue time, in Unix nanoseconds, is more than a minute after
// the view's time. Such a credential must be rejected, because it would stay valid for longer than its
// maximum lifetime.
func isFromFuture(v *authz.ReservedView, issuedAt int64) bool {
	return issuedAt > v.Time+int64(time.Minute)
}

// requireCredential rejects a token if the credential that was exchanged for it is no longer valid. That
// credential is a key, a login or a federated credential, depending on the prefix of p.KeyID.
func (p *Principal) requireCredential(v *authz.ReservedView, claims *credential.Claims) error {
	switch {
	case p.KeyID == "":
		return nil
	case strings.HasPrefix(p.KeyID, federatedCredentialPrefix):
		return p.requireFederatedCredential(v, claims)
	case strings.HasPrefix(p.KeyID, loginPrefix):
		return p.requireLogin(v, p.KeyID)
	}
	if _, ok := v.Record(keyKey(p.KeyID)); !ok {
		return detailedError(apierr.IAMTokenRevoked, apierr.ResourceType("key"),
			"the key that was used to create the token has been deleted", "create a token with another key")
	}
	p.dependsOn = append(p.dependsOn, authz.Requirement{Kind: authz.RecordUnchanged, Record: keyKey(p.KeyID)})
	return nil
}

// anonymous is the caller of all calls without authentication.
var anonymous = &Principal{subjects: []tuple.Subject{allUsers}}

// completeCaller adds the caller's system groups and caches the caller.
func (s *Service) completeCaller(v *authz.ReservedView, key callerKey, p *Principal) error {
	implied, err := s.systemGroups(v, p.Subject)
	if err != nil {
		return err
	}
	p.subjects = append([]tuple.Subject{p.Subject.tuple()}, implied...)
	s.callers.put(v, key, p)
	return nil
}

// callerOfSubject returns the caller for a subject that another service has already authenticated.
func (s *Service) callerOfSubject(v *authz.ReservedView, who Subject) (*Principal, error) {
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
	p := &Principal{Subject: who}
	if err := p.requireUsable(v, who); err != nil {
		return nil, err
	}
	return p, s.completeCaller(v, key, p)
}

// verifyToken verifies a token's signature and lifetime.
func (s *Service) verifyToken(v *authz.ReservedView, token string) (*credential.Claims, error) {
	ring, err := s.keyring(v)
	if err != nil {
		return nil, err
	}
	claims, err := s.tokens.Verify(token, ring.public)
	if err != nil && credential.IsAPIKey(token) {
		return nil, newError(apierr.InvalidIAMToken, "The token is an API key", "use an IAM token")
	}
	if err != nil {
		return nil, newError(apierr.InvalidIAMToken, "The token is invalid: "+err.Error(), "get a new one")
	}
	if claims.ExpiresAt <= v.Time/1e9 {
		return nil, newError(apierr.IAMTokenExpired, "The token has expired", "get a new one")
	}
	return claims, nil
}

// requireNotRevoked rejects a revoked token. It adds the token's revocation records to p.dependsOn, so that a
// later revocation invalidates p.
func (p *Principal) requireNotRevoked(v *authz.ReservedView) error {
	for _, key := range revocationKeys(p.TokenID) {
		if _, revoked := v.Record(key); revoked {
			return detailedError(apierr.IAMTokenRevoked, apierr.ResourceType("iam_token"), "The token has been revoked", "get a new one")
		}
		p.dependsOn = append(p.dependsOn, authz.Requirement{Kind: authz.RecordIs, Record: key})
	}
	return nil
}

// requireUsable rejects a subject that does not exist, is suspended or has expired. It adds
// the records that it reads to p.dependsOn, and lowers p.validUntil to the subject's expiry.
// The zero subject is accepted.
func (p *Principal) requireUsable(v *authz.ReservedView, who Subject) error {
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
		// Treat a federation's users as deleted as soon as the federation's deletion starts.
		found = found && (f == nil || !f.Deleting)
		p.dependsOn = append(p.dependsOn, authz.Requirement{Kind: authz.RecordUnchanged, Record: federationKey(federation)})
	}
	if !found {
		return detailedError(apierr.AccountNotActive, apierr.Case("account_deleted"), who.String()+" does not exist", "check the ID, or use another account")
	}

	expiresAt, err := requireEnabled(v, who)
	if err != nil {
		return err
	}
	if expiresAt != 0 && (p.validUntil == 0 || expiresAt < p.validUntil) {
		p.validUntil = expiresAt
	}

	p.dependsOn = append(p.dependsOn,
		authz.Requirement{Kind: authz.RecordUnchanged, Record: key},
		authz.Requirement{Kind: authz.RecordUnchanged, Record: disabledKey(who.ID)})
	return nil
}

// isKnown reports whether a service account or user exists, given the key of its record. For a federated
// user, it also returns the federation ID.
func isKnown(v *authz.ReservedView, key string, who Subject) (exists bool, federation string, err error) {
	if who.Type == ServiceAccount {
		_, ok := v.Record(key)
		return ok, "", nil
	}
	var u User
	found, err := load(v, key, &u)
	return found && u.Type == who.Type, u.FederationID, err
}

// disabledRecord is the record of an account or user that is suspended or has an expiry time.
// Other accounts and users have no such record.
type disabledRecord struct {
	Suspended bool `json:"suspended,omitempty"`
	// ExpiresAt is the expiry time in Unix nanoseconds, or 0 if there is none.
	ExpiresAt int64 `json:"expiresAt,omitempty"`
}

func (r disabledRecord) hasExpired(now int64) bool { return r.ExpiresAt != 0 && r.ExpiresAt <= now }

// requireEnabled rejects a suspended or expired account. Otherwise it returns the
// account's expiry time in Unix nanoseconds, or 0 if the account does not expire.
func requireEnabled(v *authz.ReservedView, who Subject) (expiresAt int64, err error) {
	var state disabledRecord
	_, err = load(v, disabledKey(who.ID), &state)
	switch {
	case err != nil:
		return 0, err
	case state.Suspended:
		return 0, detailedError(apierr.AccountNotActive, apierr.Case("account_suspended"), who.String()+" is suspended", "reactivate it first")
	case state.hasExpired(v.Time):
		return 0, detailedError(apierr.AccountNotActive, apierr.Case("account_expired"), who.String()+" has expired", "extend its expiry")
	}
	return state.ExpiresAt, nil
}

// systemGroups returns the system groups that a subject automatically belongs to. Every subject is in
// allUsers and allAuthenticatedUsers. In addition, each federation and organization has a group that contains
// all its users.
func (s *Service) systemGroups(v *authz.ReservedView, who Subject) ([]tuple.Subject, error) {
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

// identities returns the caller's subject, followed by its system groups. A Principal that did
// not come from authentication, such as the zero value, counts as anonymous.
func (p *Principal) identities() []tuple.Subject {
	if p.subjects == nil {
		return anonymous.subjects
	}
	return p.subjects
}

// Authenticate verifies an IAM token and returns the caller that it belongs to.
func (s *Service) Authenticate(ctx context.Context, token string, consistency authz.Consistency) (*Principal, error) {
	if token == "" {
		return nil, newError(apierr.MissingIAMToken, "the IAM token is missing", "send an IAM token")
	}
	v, err := s.view(ctx, consistency)
	if err != nil {
		return nil, err
	}
	return s.caller(v, token)
}

// TokenSubject returns the subject of a token and the organization that the subject belongs
// to. The organization is empty for a user account, and both results are empty for an invalid
// token. TokenSubject reads this node's data, which may be stale, so use it for accounting
// and never for access decisions.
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
