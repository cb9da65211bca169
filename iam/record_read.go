package iam

import (
	"context"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// read starts a read-only call. It returns a view with the requested consistency, and the authenticated
// caller. It stores the view's consistency token in call.Seen, and rejects anonymous callers.
func (s *Service) read(ctx context.Context, call *Call) (*authz.ReservedView, *Principal, error) {
	v, err := s.view(ctx, call.consistency())
	if err != nil {
		return nil, nil, err
	}
	call.Seen = v.Token
	caller, err := s.callerOfCall(v, call)
	if err != nil {
		return nil, nil, err
	}
	if caller.IsAnonymous() {
		return nil, nil, newError(apierr.MissingIAMToken, "this call requires authentication", "send an IAM token as \"authorization: Bearer TOKEN\"")
	}
	return v, caller, nil
}

// authorizeAction returns an error unless a resource exists and the caller may perform an action
// on it, such as "get" or "delete".
func (s *Service) authorizeAction(ctx context.Context, v *authz.ReservedView, caller *Principal, resource Resource, action string) error {
	permission, err := s.permissionOn(v, resource, action)
	if err != nil {
		return err
	}
	return caller.requirePermission(ctx, v, permission, resource)
}

// scan calls the given function for each tuple that matches f. It periodically yields to other requests, and
// returns an error if ctx is canceled. Use it instead of ReservedView.Tuples when the number of matching
// tuples is unbounded.
func scan(ctx context.Context, v *authz.ReservedView, f tuple.Filter, use func(tuple.Tuple)) error {
	const tuplesPerYield = 64
	n := 0
	for t := range v.Tuples(f) {
		if n%tuplesPerYield == 0 {
			if err := authz.Yield(ctx); err != nil {
				return err
			}
		}
		n++
		use(t)
	}
	return nil
}

// get loads r's record, which has the given key, into out. The caller needs the "get" permission on r. If the
// ID is invalid, the error refers to the given request field.
func (s *Service) get(ctx context.Context, call *Call, field string, r Resource, key string, out any) error {
	if err := checkID(field, r.ID); err != nil {
		return err
	}
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return err
	}
	if err := s.authorizeAction(ctx, v, caller, r, "get"); err != nil {
		return err
	}
	if found, err := load(v, key, out); err != nil || !found {
		return orNotFound(err, r)
	}
	return nil
}
