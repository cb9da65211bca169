package iam

import (
	"context"
	"regexp"
	"time"

	"github.com/pemba-authz/pemba/iam/credential"
)

// EphemeralKeyRequest asks for an ephemeral AWS-compatible key.
type EphemeralKeyRequest struct {
	// AccountID is the service account that the key acts as. The caller must be allowed to
	// impersonate it. If AccountID is empty, the key acts as the caller.
	AccountID string
	// SessionName identifies the key in the logs of services. It consists of 1 to 64 letters,
	// digits and the characters _+=,.@-.
	SessionName string
	// Policy must be empty, because session policies are not supported.
	Policy string
	// Duration limits the lifetime of the key. Zero selects the longest possible lifetime.
	Duration time.Duration
}

// EphemeralKey is a short-lived AWS-compatible key. The server does not store it, because the
// session token contains everything that is needed to verify its signatures.
type EphemeralKey struct {
	ID, Secret, SessionToken string
	ExpiresAt                int64 // Unix seconds
}

var sessionNamePattern = regexp.MustCompile(`^[\w+=,.@-]{1,64}$`)

// ephemeralPrefix is the prefix of the IDs of ephemeral keys.
const ephemeralPrefix = "ajx"

// CreateEphemeralKey creates an ephemeral key. The key depends on the caller's token, and stops working when
// that token expires or is revoked. A node accepts the key as soon as it has caught up with the consistency
// token in call.Seen.
func (s *Service) CreateEphemeralKey(ctx context.Context, call *Call, request EphemeralKeyRequest) (*EphemeralKey, error) {
	if request.Policy != "" {
		return nil, invalid("policy", "", "session policies are not supported", "omit it, and grant the service account only the roles that it needs")
	}
	if !sessionNamePattern.MatchString(request.SessionName) {
		return nil, invalid("session_name", request.SessionName, "invalid session name", "use 1 to 64 letters, digits and the characters _+=,.@-")
	}

	// Authenticate at the latest view, regardless of the consistency that the call requests.
	fresh := *call
	fresh.Stale = false
	v, caller, err := s.read(ctx, &fresh)
	if err != nil {
		return nil, err
	}

	claims := credential.Claims{ID: caller.TokenID, SubjectType: string(caller.Subject.Type), SubjectID: caller.Subject.ID, KeyID: caller.KeyID}
	if request.AccountID == "" || request.AccountID == caller.Subject.ID {
		// Unlike other credentials, an ephemeral key has no scopes and cannot outlive the caller's token. It
		// is therefore safe for an account with scopes to create one for itself.
		err = s.systemChange(ctx, v).withCaller(caller).requireNoImpersonation(caller.Subject.String())
	} else {
		claims, err = s.impersonate(ctx, v, caller, request.AccountID)
	}
	if err != nil {
		return nil, err
	}

	// The key expires with the caller's token, or earlier if the request sets a shorter duration.
	if err := s.setLifetime(v, &claims, caller.ExpiresAt); err != nil {
		return nil, asAccountInactive(err)
	}
	if end := claims.IssuedAt + int64(request.Duration/time.Second); request.Duration != 0 {
		claims.ExpiresAt = min(claims.ExpiresAt, end)
	}

	// Sign the session. A key that acts as another account is recorded in the audit trail.
	data, seen, err := s.ensureDataKey(ctx, v)
	if err != nil {
		return nil, err
	}
	if claims.SubjectID != caller.Subject.ID {
		if err := s.recordCredential(v, call, caller, ephemeralKeyEvent, request.AccountID); err != nil {
			return nil, err
		}
	}

	call.Seen = seen
	session := &credential.Session{AccessKeyID: credential.NewID(ephemeralPrefix), Name: request.SessionName, Claims: claims}
	token, secret := data.sessions.SignSession(session)
	return &EphemeralKey{ID: session.AccessKeyID, Secret: secret, SessionToken: token, ExpiresAt: claims.ExpiresAt}, nil
}
