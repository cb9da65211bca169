package iam

import (
	"context"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// read returns a view with the consistency that a call requests, and the authenticated caller.
// It rejects anonymous callers.
func (s *Service) read(ctx context.Context, call *Call) (*authz.ReservedView, *Principal, error) {
	v, err := s.view(ctx, call.consistency())
	if err != nil {
		return nil, nil, err
	}
	return s.readAt(v, call)
}

// readAt authenticates the caller at the view v and records the view's consistency token in call.
// It rejects anonymous callers.
func (s *Service) readAt(v *authz.ReservedView, call *Call) (*authz.ReservedView, *Principal, error) {
	call.Seen = v.Token
	caller, err := s.callerOfCall(v, call)
	if err != nil {
		return nil, nil, err
	}
	if caller.IsAnonymous() {
		return nil, nil, newError(apierr.NoToken, "this call requires authentication", "send an IAM token as \"authorization: Bearer TOKEN\"")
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

// scan calls use for each tuple that f selects. It lets other requests run, and ends with ctx. Use it instead of
// ReservedView.Tuples if nothing limits the number of the tuples.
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
