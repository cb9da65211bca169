package iam

import (
	"context"
	"crypto/rsa"
	"errors"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// CreateToken exchanges jwt, an assertion signed with an authorized key, for an IAM
// token. No other authentication is needed. The token is valid until expiresAt, in
// Unix seconds: for 12 hours or until the account expires. Any node whose data
// includes the returned consistency token accepts it.
func (s *Service) CreateToken(ctx context.Context, call *Call, jwt string) (token string, expiresAt int64, consistency string, err error) {
	var claims credential.Claims
	defer func() { s.credentials.count(TokenCreated, ofAuthorizedKey, claims.SubjectID, claims.KeyID, err) }()
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return "", 0, "", err
	}
	call.Seen = v.Token
	audiences := append([]string{credential.VendorAudience}, s.config.Audiences...)
	a, err := credential.VerifyAssertion(jwt, time.Unix(0, v.Time), audiences, func(kid string) (*rsa.PublicKey, string, error) {
		var k Key
		if found, err := load(v, keyKey(kid), &k); err != nil || !found {
			return nil, "", err
		}
		public, err := credential.ParsePublicKey(k.PublicPEM)
		if err != nil {
			return nil, "", internalError("read the key "+kid, err)
		}
		return public, k.AccountID, nil
	})
	var refused *credential.AssertionError
	if errors.As(err, &refused) {
		e := newError(apierr.InvalidAssertion, refused.Text, "sign a new one with an authorized key of a service account")
		e.Metadata = map[string]string{"field": refused.Field}
		return "", 0, "", e
	}
	if err != nil {
		return "", 0, "", err
	}
	claims = credential.Claims{SubjectType: string(ServiceAccount), SubjectID: a.AccountID, KeyID: a.KeyID}
	if token, expiresAt, consistency, err = s.mint(v, claims, 0); err == nil {
		s.uses.record(a.KeyID, v.Time)
	}
	return token, expiresAt, consistency, err
}

// CreateTokenFor creates an IAM token for another account that the caller may
// impersonate. The token names the caller and ends with the caller's token: when that
// expires or is revoked.
func (s *Service) CreateTokenFor(ctx context.Context, call *Call, accountID string) (token string, expiresAt int64, consistency string, err error) {
	defer func() { s.credentials.count(TokenCreated, ofToken, "", "", err) }()
	fresh := *call
	fresh.Stale = false
	v, caller, err := s.read(ctx, &fresh)
	if err != nil {
		return "", 0, "", err
	}
	call.Seen = v.Token
	claims, err := s.impersonate(ctx, v, caller, accountID)
	if err != nil {
		return "", 0, "", err
	}
	token, expiresAt, consistency, err = s.mint(v, claims, caller.ExpiresAt)
	if err == nil {
		err = s.recordCredential(v, call, caller, impersonationEvent, accountID)
	}
	if err != nil {
		return "", 0, "", orPrecondition(err)
	}
	return token, expiresAt, consistency, nil
}

// recordCredential tells the audit trail that a caller gets a credential of another account. It is not
// stored, so there is no change to record.
func (s *Service) recordCredential(v *authz.ReservedView, call *Call, caller *Caller, kind, accountID string) (err error) {
	// Equal events are counted, so there is nothing that the caller can vary.
	e := &Event{Kind: kind, Method: call.Method}
	e.by(caller)
	if e.Path, err = pathOf(v, Resource{ServiceAccountKind, accountID}); err != nil {
		return err
	}
	account, _ := v.Record(accountKey(accountID))
	if e.Name, err = nameIn(account); err != nil {
		return err
	}
	s.tenant.Record(audit.Refusal{
		Kind: audit.Credential, Call: audit.Call{Caller: caller.Subject.String(), Event: encode(e)},
		Address: call.Address, Method: strings.TrimPrefix(call.Method, "/"), Message: "for " + Subject{ServiceAccount, accountID}.String(),
	})
	return nil
}

// impersonate returns the claims of a credential with which a caller acts as another
// account, if they may.
func (s *Service) impersonate(ctx context.Context, v *authz.ReservedView, caller *Caller, accountID string) (credential.Claims, error) {
	if err := checkID("service_account_id", accountID); err != nil {
		return credential.Claims{}, err
	}
	if err := s.mustGet(ctx, v, caller, Resource{ServiceAccountKind, accountID}, "createToken"); err != nil {
		return credential.Claims{}, err
	}
	if err := s.systemChange(ctx, v).as(caller).mayActAs(Subject{ServiceAccount, accountID}); err != nil {
		return credential.Claims{}, err
	}
	return credential.Claims{
		ID: caller.TokenID, SubjectType: string(ServiceAccount), SubjectID: accountID, KeyID: caller.KeyID,
		ImpersonatorType: string(caller.Subject.Type), ImpersonatorID: caller.Subject.ID,
	}, nil
}

// orPrecondition converts the error that an account cannot authenticate, for requests in which that
// account is not the caller. The original status code would tell the caller that its own
// credentials are wrong. Other errors are returned unchanged.
func orPrecondition(err error) error {
	var e *Error
	if !errors.As(err, &e) || e.Code() != apierr.CodeUnauthenticated {
		return err
	}
	other := *e
	other.Reason = apierr.AccountInactive
	return &other
}

// mint signs a token for an account or a user. c.ID is the ID of the token that requests it, if any.
// until limits its lifetime, in Unix seconds, 0 = no extra limit.
func (s *Service) mint(v *authz.ReservedView, c credential.Claims, until int64) (token string, expiresAt int64, consistency string, err error) {
	if err := s.setLifetime(v, &c, until); err != nil {
		return "", 0, "", err
	}
	if c.ID != "" {
		c.ID += requestedBy
	}
	c.ID += credential.NewID("ajt")
	ring, err := s.keyring(v)
	if err != nil {
		return "", 0, "", err
	}
	key, err := ring.signer()
	if err != nil {
		return "", 0, "", err
	}
	return key.Sign(&c), c.ExpiresAt, v.Token, nil
}

// requestedBy separates the ID of a token that was made by impersonation from that of the token
// that requested it, which comes first.
const requestedBy = "."

// revocations returns the records that make a token invalid: its own, and that of the token that
// requested it. If a token leaks, what was requested with it must end with it.
func revocations(tokenID string) []string {
	keys := []string{revokedKey(tokenID)}
	if by, _, ok := strings.Cut(tokenID, requestedBy); ok {
		keys = append(keys, revokedKey(by))
	}
	return keys
}

// setLifetime sets the times of claims whose subject can authenticate: as late an expiry as
// possible, but not after that of the subject or until (Unix seconds, 0 = no extra limit).
func (s *Service) setLifetime(v *authz.ReservedView, c *credential.Claims, until int64) error {
	who := Subject{SubjectType(c.SubjectType), c.SubjectID}
	var subject Caller
	if err := subject.mustBeUsable(v, who); err != nil {
		return err
	}
	c.IssuedAt = v.Time / 1e9
	c.ExpiresAt = c.IssuedAt + int64(credential.MaxTokenLife/time.Second)
	if until != 0 {
		c.ExpiresAt = min(c.ExpiresAt, until)
	}
	if subject.until != 0 {
		c.ExpiresAt = min(c.ExpiresAt, subject.until/1e9)
	}
	if c.ExpiresAt <= c.IssuedAt {
		return newError(apierr.AccountExpired, who.String()+" is about to expire", "extend its expiry")
	}
	return nil
}

// RevokeToken makes a token invalid on every node whose data includes the returned
// consistency token, and returns the token's subject. Possession of the token is
// sufficient, so the call needs no other authentication. Revoking an expired or
// revoked token succeeds.
func (s *Service) RevokeToken(ctx context.Context, call *Call, token string) (of Subject, consistency string, err error) {
	for range maxAttempts {
		v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
		if err != nil {
			return Subject{}, "", err
		}
		call.Seen = v.Token
		ring, err := s.keyring(v)
		if err != nil {
			return Subject{}, "", err
		}
		claims, err := s.tokens.Verify(token, ring.public)
		if err != nil {
			return Subject{}, "", invalid("iam_token", "", "The token is invalid: "+err.Error(), "send an IAM token")
		}
		of = Subject{SubjectType(claims.SubjectType), claims.SubjectID}
		key := revokedKey(claims.ID)
		if _, revoked := v.Record(key); revoked || claims.ExpiresAt <= v.Time/1e9 {
			return of, v.Token, nil
		}
		if err := s.revocations.take(v, of); err != nil {
			return Subject{}, "", err
		}
		c := s.systemChange(ctx, v)
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordIs, Record: key})
		c.putBytes(key, []byte(of.String()))
		c.expire(key, time.Duration(claims.ExpiresAt*1e9-v.Time))
		if err := c.setRevokedEvent(call, claims); err != nil {
			return Subject{}, "", err
		}
		consistency, err = s.tenant.Commit(ctx, authz.Caller{Name: of.String(), Address: call.Address}, c.write)
		if !isConflict(err) {
			return of, consistency, err
		}
	}
	return Subject{}, "", &Error{Reason: apierr.TooBusy, Message: "the token is being revoked by another caller", Fix: "try again later"}
}
