package iam

import (
	"context"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/oidc"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// IDTokenError describes why an ID token was rejected. The reason may be shown to the sender of the token
// only if IsSigned is true, that is, if the token's signature is valid.
type IDTokenError = oidc.Error

// Exchange exchanges an OpenID Connect ID token for an IAM token. No other authentication is
// needed. The audience selects whom the IAM token is for:
//
//   - An empty audience signs in a user account.
//   - The ID of a federation signs in a user of that federation.
//   - The ID of a service account lets a linked workload act as that account.
//
// If the ID token is rejected, the error is an *IDTokenError.
func (s *Service) Exchange(ctx context.Context, call *Call, audience, idToken string) (*Session, error) {
	call.kind = loginEvent
	call.audience = audience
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
			return nil, asSignedTokenError(asUnverifiedTokenError(err))
		}
		return &Session{Token: token, ExpiresAt: expiresAt, ExpiresIn: expiresAt - s.tenant.Now()/1e9}, nil
	}
	return s.login(ctx, call, audience, idToken)
}

func unknownAudience(audience string) *Error {
	e := &Error{
		Reason:  apierr.ResourceNotFound,
		Detail:  apierr.ResourceAudience,
		Field:   "audience",
		Message: "this audience has no users or workloads that can sign in",
		Fix:     "use the ID of a federation with an identity provider, or of a service account",
	}
	if audience == "" {
		e.Message = "the audience is missing, and user accounts have no identity provider"
	}
	return e
}
