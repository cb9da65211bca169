package iam

import (
	"context"
	"crypto/rsa"
	"errors"
	"maps"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// CreateToken exchanges a JWT that is signed with an authorized key for an IAM token. No other
// authentication is needed. The token is valid for 12 hours or until the account expires, and
// expiresAt gives that time in Unix seconds. A node accepts the token as soon as it has caught up
// with call.Seen.
func (s *Service) CreateToken(ctx context.Context, call *Call, jwt string) (token string, expiresAt int64, err error) {
	var claims credential.Claims
	defer func() {
		s.reportUse(TokenCreated, authorizedKeyCredential, claims.SubjectID, claims.KeyID, err)
	}()

	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return "", 0, err
	}
	call.Seen = v.Token

	audiences := append([]string{credential.VendorAudience}, s.config.Audiences...)
	keyOf := func(kid string) (*rsa.PublicKey, string, error) { return publicKeyAt(v, kid) }
	a, err := credential.VerifyAssertion(jwt, time.Unix(0, v.Time), audiences, keyOf)
	var rejected *credential.AssertionError
	if errors.As(err, &rejected) {
		e := detailedError(apierr.InvalidCredentials, apierr.Case("invalid_assertion"), rejected.Text, "sign a new one with an authorized key of a service account")
		e.Metadata = map[string]string{"field": rejected.Field}
		if rejected.DependsOnTime {
			maps.Copy(e.Metadata, apierr.TimeMetadata(time.Unix(0, v.Time)))
		}
		return "", 0, e
	}
	if err != nil {
		return "", 0, err
	}

	claims = credential.Claims{SubjectType: string(ServiceAccount), SubjectID: a.AccountID, KeyID: a.KeyID}
	token, expiresAt, err = s.mint(v, claims, 0)
	if err != nil {
		return "", 0, err
	}
	s.uses.record(a.KeyID, v.Time)
	return token, expiresAt, nil
}

// publicKeyAt returns the public half of an authorized key and the ID of its account. The key is nil
// if it does not exist.
func publicKeyAt(v *authz.ReservedView, id string) (public *rsa.PublicKey, accountID string, err error) {
	var k Key
	if found, err := load(v, keyKey(id), &k); err != nil || !found {
		return nil, "", err
	}
	public, err = credential.ParsePublicKey(k.PublicPEM)
	if err != nil {
		return nil, "", internalError("read the key "+id, err)
	}
	return public, k.AccountID, nil
}

// CreateTokenFor creates an IAM token for a service account that the caller may impersonate. The
// new token records who requested it. It becomes invalid when the caller's own token expires or
// is revoked.
func (s *Service) CreateTokenFor(ctx context.Context, call *Call, accountID string) (token string, expiresAt int64, err error) {
	defer func() { s.reportUse(TokenCreated, tokenCredential, "", "", err) }()
	// Authenticate at the latest view, regardless of the consistency that the call requests.
	fresh := *call
	fresh.Stale = false
	v, caller, err := s.read(ctx, &fresh)
	if err != nil {
		return "", 0, err
	}
	call.Seen = v.Token
	claims, err := s.impersonate(ctx, v, caller, accountID)
	if err != nil {
		return "", 0, err
	}
	token, expiresAt, err = s.mint(v, claims, caller.ExpiresAt)
	if err == nil {
		err = s.recordCredential(v, call, caller, impersonationEvent, accountID)
	}
	if err != nil {
		return "", 0, asAccountInactive(err)
	}
	return token, expiresAt, nil
}

// recordCredential writes an audit event saying that a caller has obtained a credential for another account.
// Audit events are normally part of a command, but creating such a credential stores nothing and so has no
// command.
func (s *Service) recordCredential(v *authz.ReservedView, call *Call, caller *Principal, kind, accountID string) (err error) {
	// Leave out everything that the caller can vary, so that the audit trail can merge repeated events.
	e := &Event{Kind: kind, Method: call.Method}
	e.setCaller(caller)
	if e.Path, err = pathOf(v, Resource{ServiceAccountKind, accountID}); err != nil {
		return err
	}
	account, _ := v.Record(accountKey(accountID))
	if e.Name, err = nameIn(account); err != nil {
		return err
	}
	s.tenant.Record(audit.Rejection{
		Kind:          audit.Credential,
		Call:          audit.Call{Caller: caller.Subject.String(), Event: encodeEvent(e)},
		Address:       call.Address,
		Method:        strings.TrimPrefix(call.Method, "/"),
		Message:       "for " + Subject{ServiceAccount, accountID}.String(),
		CorrelationID: call.RequestID,
	})
	return nil
}

// impersonate checks that the caller may act as a service account, and returns the claims for an
// impersonation credential.
func (s *Service) impersonate(ctx context.Context, v *authz.ReservedView, caller *Principal, accountID string) (credential.Claims, error) {
	if err := checkID("service_account_id", accountID); err != nil {
		return credential.Claims{}, err
	}
	if err := s.authorizeAction(ctx, v, caller, Resource{ServiceAccountKind, accountID}, "createToken"); err != nil {
		return credential.Claims{}, err
	}
	if err := s.systemChange(ctx, v).withCaller(caller).authorizeActAs(Subject{ServiceAccount, accountID}); err != nil {
		return credential.Claims{}, err
	}
	return credential.Claims{
		ID:               caller.TokenID,
		SubjectType:      string(ServiceAccount),
		SubjectID:        accountID,
		KeyID:            caller.KeyID,
		ImpersonatorType: string(caller.Subject.Type),
		ImpersonatorID:   caller.Subject.ID,
	}, nil
}

// asAccountInactive converts an authentication error into an InvalidState error with the same detail. It
// returns other errors unchanged. Use it when a request names an account other than the caller's. If that
// account is inactive, an authentication error would wrongly suggest that the caller's own credentials are
// invalid.
func asAccountInactive(err error) error {
	var e *Error
	if !errors.As(err, &e) || e.Code() != apierr.CodeUnauthenticated {
		return err
	}
	other := *e
	other.Reason = apierr.InvalidState
	return &other
}

// mint signs an IAM token with the given claims. For impersonation, c.ID must be the ID of the caller's
// token. A nonzero until argument caps the token's expiry, in Unix seconds.
func (s *Service) mint(v *authz.ReservedView, c credential.Claims, until int64) (token string, expiresAt int64, err error) {
	if err := s.setLifetime(v, &c, until); err != nil {
		return "", 0, err
	}
	if c.ID != "" {
		c.ID += tokenIDSeparator
	}
	prefix, err := tokenIDPrefixFor(v, &c)
	if err != nil {
		return "", 0, err
	}
	c.ID += credential.NewID(prefix)
	ring, err := s.keyring(v)
	if err != nil {
		return "", 0, err
	}
	key, err := ring.signer()
	if err != nil {
		return "", 0, err
	}
	return key.Sign(&c), c.ExpiresAt, nil
}

// tokenIDSeparator is the separator in the ID of a token obtained by impersonation. Such an ID
// consists of the requesting token's ID, this separator, and a new random ID.
const tokenIDSeparator = "."

// revocationKeys returns the record keys to look up to see whether a token is revoked. A token obtained by
// impersonation has two keys, because it is also revoked along with the token that requested it.
func revocationKeys(tokenID string) []string {
	keys := []string{revokedKey(tokenID)}
	if requesterID, _, ok := strings.Cut(tokenID, tokenIDSeparator); ok {
		keys = append(keys, revokedKey(requesterID))
	}
	return keys
}

// setLifetime sets the timestamps and counters in c, after checking that c's subject can authenticate. The
// expiry is the earliest of:
//
//   - the end of the maximum token lifetime
//   - the subject's own expiry
//   - the until argument, in Unix seconds, if it is nonzero
func (s *Service) setLifetime(v *authz.ReservedView, c *credential.Claims, until int64) error {
	who := Subject{SubjectType(c.SubjectType), c.SubjectID}
	var subject Principal
	if err := subject.requireUsable(v, who); err != nil {
		return err
	}
	c.IssuedAt = v.Time / 1e9
	c.TimeResets = v.TimeResets()
	if strings.HasPrefix(c.KeyID, federatedCredentialPrefix) {
		f, _, err := federationOfCredential(v, c.KeyID)
		if err != nil {
			return err
		}
		c.TimesDisabled = f.TimesDisabled
	}
	c.ExpiresAt = c.IssuedAt + int64(credential.MaxTokenLife/time.Second)
	if until != 0 {
		c.ExpiresAt = min(c.ExpiresAt, until)
	}
	if subject.validUntil != 0 {
		c.ExpiresAt = min(c.ExpiresAt, subject.validUntil/1e9)
	}
	if c.ExpiresAt <= c.IssuedAt {
		return detailedError(apierr.AccountNotActive, apierr.Case("account_expired"), who.String()+" is about to expire", "extend its expiry")
	}
	return nil
}

// RevokeToken revokes an IAM token and returns its subject. A node rejects the token as soon as it
// has caught up with call.Seen. Whoever holds a token may revoke it, so no
// other authentication is needed. Revoking an expired or already revoked token succeeds.
func (s *Service) RevokeToken(ctx context.Context, call *Call, token string) (Subject, error) {
	for range maxAttempts {
		v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
		if err != nil {
			return Subject{}, err
		}
		call.Seen = v.Token

		ring, err := s.keyring(v)
		if err != nil {
			return Subject{}, err
		}
		claims, err := s.tokens.Verify(token, ring.public)
		if err != nil {
			return Subject{}, invalid("iam_token", "", "The token is invalid: "+err.Error(), "send an IAM token")
		}

		subject := Subject{SubjectType(claims.SubjectType), claims.SubjectID}
		key := revokedKey(claims.ID)
		// An expired token needs no revocation. Use the watermark to decide that, because setting the
		// cluster's time back could revive a token that expired more recently.
		if _, revoked := v.Record(key); revoked || claims.ExpiresAt <= v.Watermark()/1e9 || claims.TimeResets < v.TimeResets() {
			return subject, nil
		}

		// Store the revocation for as long as the token would have been valid.
		c := s.systemChange(ctx, v)
		c.write.IsMaintenance = false
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordIs, Record: key})
		c.putBytes(key, []byte(subject.String()))
		c.expire(key, time.Duration(claims.ExpiresAt*1e9-v.Time))
		if err := c.setRevokedEvent(call, claims); err != nil {
			return Subject{}, err
		}

		call.Seen, err = c.commitRevokedToken(subject, call.Address)
		if !isConflict(err) {
			return subject, err
		}
	}
	return Subject{}, &Error{Reason: apierr.WriteConflict, Message: "the token is being revoked by another caller", Fix: "try again later"}
}
