package iam

import (
	"context"
	"regexp"
	"time"

	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// EphemeralKeyRequest asks for an ephemeral AWS-compatible key.
type EphemeralKeyRequest struct {
	AccountID   string        // another account that the caller may impersonate, "" = the caller
	SessionName string        // for the logs of services: 1 to 64 letters, digits and _+=,.@-
	Policy      string        // must be empty
	Duration    time.Duration // 0 = as long as possible
}

// EphemeralKey is an AWS-compatible key that is not stored: the session token contains what
// its verification needs.
type EphemeralKey struct {
	ID, Secret, SessionToken string
	ExpiresAt                int64 // Unix seconds
}

var sessionNamePattern = regexp.MustCompile(`^[\w+=,.@-]{1,64}$`)

// ephemeralPrefix begins the IDs of ephemeral keys, which have no resource.
const ephemeralPrefix = "ajx"

// CreateEphemeralKey creates an ephemeral key. It ends with the caller's token and with
// everything that ends that token. Any node whose data includes call.Seen accepts the key.
func (s *Service) CreateEphemeralKey(ctx context.Context, call *Call, r EphemeralKeyRequest) (*EphemeralKey, error) {
	if r.Policy != "" {
		return nil, invalid("policy", "", "session policies are not supported", "omit it, and grant the service account only the roles that it needs")
	}
	if !sessionNamePattern.MatchString(r.SessionName) {
		return nil, invalid("session_name", r.SessionName, "invalid session name", "use 1 to 64 letters, digits and the characters _+=,.@-")
	}
	fresh := *call
	fresh.Stale = false
	v, caller, err := s.read(ctx, &fresh)
	if err != nil {
		return nil, err
	}
	claims := credential.Claims{ID: caller.TokenID, SubjectType: string(caller.Subject.Type), SubjectID: caller.Subject.ID, KeyID: caller.KeyID}
	if r.AccountID == "" || r.AccountID == caller.Subject.ID {
		err = s.systemChange(ctx, v).as(caller).mayActAs(caller.Subject)
	} else {
		claims, err = s.impersonate(ctx, v, caller, r.AccountID)
	}
	if err != nil {
		return nil, err
	}
	if err := s.setLifetime(v, &claims, caller.ExpiresAt); err != nil {
		return nil, orPrecondition(err)
	}
	if end := claims.IssuedAt + int64(r.Duration/time.Second); r.Duration != 0 {
		claims.ExpiresAt = min(claims.ExpiresAt, end)
	}
	data, seen, err := s.needDataKey(ctx, v)
	if err != nil {
		return nil, err
	}
	if claims.SubjectID != caller.Subject.ID {
		if err := s.recordCredential(v, call, caller, ephemeralKeyEvent, r.AccountID); err != nil {
			return nil, err
		}
	}
	call.Seen = seen
	session := &credential.Session{AccessKeyID: credential.NewID(ephemeralPrefix), Name: r.SessionName, Claims: claims}
	token, secret := data.sessions.SignSession(session)
	return &EphemeralKey{session.AccessKeyID, secret, token, claims.ExpiresAt}, nil
}
