package iam

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// DescribeRefusal tells the audit trail who has made a call and on which resource, if err
// means that it was refused.
func (s *Service) DescribeRefusal(ctx context.Context, call *Call, err error) {
	var refused *Error
	if !errors.As(err, &refused) || refused.Code() != apierr.CodePermissionDenied && refused.Code() != apierr.CodeUnauthenticated {
		return
	}
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Any})
	if err != nil {
		return // the record has no event
	}
	// Equal events are counted, so there is no request ID.
	e := &Event{Kind: call.kind, Method: call.Method, UserAgent: shortText(call.UserAgent, maxUserAgent)}
	if t := s.claimsOf(v, call.Token); t != nil {
		e.bearer(t)
	}
	if t := s.claimsOf(v, call.UserToken); t != nil {
		e.For = Subject{SubjectType(t.SubjectType), t.SubjectID}
	}
	if err := e.locateRefusal(v, call, refused); err != nil {
		s.config.Log.Warn("a refused call is recorded without its resource", "error", err)
	}
	c := audit.Call{Tenant: Tenant, Event: encode(e)}
	if e.Subject != (Subject{}) {
		c.Caller = e.Subject.String()
	}
	audit.Describe(ctx, c)
}

// claimsOf returns the claims of an IAM token with a valid signature, even if it has expired
// or was revoked; nil = there is none.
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

// locateRefusal sets the path of the resource on which a permission is missing, of what
// a caller wanted to sign in to, or of the caller itself.
func (e *Event) locateRefusal(v *authz.ReservedView, call *Call, refused *Error) (err error) {
	if on, invalid := ParseResource(refused.Metadata["resource"]); invalid == nil {
		e.Path, err = pathOf(v, on)
		return err
	}
	for _, kind := range []string{FederationKind, ServiceAccountKind} {
		if _, there := parentOf(v, Resource{kind, call.audience}); there {
			e.Path, err = pathOf(v, Resource{kind, call.audience})
			return err
		}
	}
	if e.Subject != (Subject{}) {
		e.Path, e.Organizations, err = homeOf(v, e.Subject, "")
	}
	return err
}
