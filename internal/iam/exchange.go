package iam

import (
	"context"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/oidc"
)

// IDTokenError says why an ID token is rejected. Its sender may know the reason only if
// IsSigned is true.
type IDTokenError = oidc.Error

// Exchange exchanges an ID token for an IAM token. The audience says whose: "" is a user
// account, the ID of a federation is one of its users, and the ID of a service account is a
// workload that is linked to it. No other authentication is needed. A rejected ID token is
// an *IDTokenError.
func (s *Service) Exchange(ctx context.Context, call *Call, audience, idToken string) (*Session, error) {
	call.kind, call.audience = loginEvent, audience
	if audience == "" {
		return s.login(ctx, call, "", idToken)
	}
	if !idPattern.MatchString(audience) {
		return nil, unknownAudience(audience)
	}
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return nil, err
	}
	if _, isAccount := v.Record(accountKey(audience)); isAccount {
		token, expiresAt, err := s.workloadToken(ctx, call, audience, idToken)
		if err != nil {
			return nil, rejected(unverified(err))
		}
		return &Session{Token: token, ExpiresAt: expiresAt}, nil
	}
	return s.login(ctx, call, audience, idToken)
}

func unknownAudience(audience string) *Error {
	e := &Error{Reason: apierr.UnknownAudience, Field: "audience", Message: "this audience has no users or workloads that can sign in",
		Fix: "use the ID of a federation with an identity provider, or of a service account"}
	if audience == "" {
		e.Message = "the audience is missing, and user accounts have no identity provider"
	}
	return e
}
