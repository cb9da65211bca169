package iam

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// DescribeRejection adds the caller and the resource to the audit record of a rejected call. It does nothing
// unless err is a "permission denied" or "unauthenticated" error.
func (s *Service) DescribeRejection(ctx context.Context, call *Call, err error) {
	var rejected *Error
	if !errors.As(err, &rejected) {
		return
	}
	if code := rejected.Code(); code != apierr.CodePermissionDenied && code != apierr.CodeUnauthenticated {
		return
	}

	v, err := s.view(ctx, authz.Consistency{Mode: authz.Any})
	if err != nil {
		// The caller and the resource cannot be looked up, so the rejection is recorded without them.
		return
	}

	// Leave out the request ID, so that the audit trail can merge identical rejections.
	e := &Event{Kind: call.kind, Method: call.Method, UserAgent: shortText(call.UserAgent, maxUserAgent)}
	if t := s.claimsOf(v, call.Token); t != nil {
		e.setBearer(t)
	}
	if t := s.claimsOf(v, call.UserToken); t != nil {
		e.For = Subject{SubjectType(t.SubjectType), t.SubjectID}
	}
	if err := e.locateRejection(v, call, rejected); err != nil {
		s.config.Log.Warn("recorded a rejected call without its resource", "error", err)
	}

	c := audit.Call{Tenant: Tenant, Event: encodeEvent(e)}
	if e.Subject != (Subject{}) {
		c.Caller = e.Subject.String()
	}
	audit.Describe(ctx, c)
}

// claimsOf returns the claims of an IAM token, even if the token has expired or was revoked. It
// returns nil if the token's signature cannot be verified.
func (s *Service) claimsOf(v *authz.ReservedView, token string) *credential.Claims {
	ring, err := s.keyring(v)
	if token == "" || err != nil {
		return nil
	}
	t, err := s.tokens.Verify(token, ring.public)
	if err != nil {
		return nil
	}
	return t
}

// locateRejection sets the event's path for a rejected call. It uses the first of these that is known:
//
//   - the resource named in the error
//   - the federation or service account that the caller tried to sign in to
//   - the caller itself
func (e *Event) locateRejection(v *authz.ReservedView, call *Call, rejected *Error) (err error) {
	if resource, parseErr := ParseResource(rejected.Metadata["resource"]); parseErr == nil {
		e.Path, err = pathOf(v, resource)
		return err
	}
	for _, kind := range []string{FederationKind, ServiceAccountKind} {
		if _, found := parentOf(v, Resource{kind, call.audience}); found {
			e.Path, err = pathOf(v, Resource{kind, call.audience})
			return err
		}
	}
	if e.Subject != (Subject{}) {
		e.Path, err = homeOf(v, e.Subject, "")
		e.Personal = len(e.Path) == 0
	}
	return err
}
