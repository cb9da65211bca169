package iam

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/tuple"
)

// allows reports whether the caller has a permission, or a role, on a resource.
func (p *Principal) allows(ctx context.Context, v *authz.ReservedView, name string, resource Resource) (bool, error) {
	// Let other requests run. A single request may call this method many times, for example once per list
	// entry.
	if err := authz.Yield(ctx); err != nil {
		return false, err
	}
	if revoked, err := p.isRevokedOn(v, resource); err != nil || revoked {
		return false, err
	}
	return holds(ctx, v, p.identities(), name, resource)
}

// holds reports whether a subject has the named permission or role on a resource. The binding may be for any
// of the identities, or for a group that contains identities[0]. The name must be in the catalog or be the ID
// of a custom role.
func holds(ctx context.Context, v *authz.ReservedView, identities []tuple.Subject, name string, resource Resource) (bool, error) {
	o := resource.object()
	a, err := holdsOn(ctx, v, identities, name, catalog.NameOf(name), o, v.Find(&parentShape, o.ID))
	return err == nil && a.Decision == authz.Allowed, err
}

// holdsOn is like holds, but takes inputs that have already been looked up: the permission's name in the
// schema, and the result of v.Find for the resource. The engine evaluates only predefined roles, so holdsOn
// asks it first and then checks custom roles itself. The result counts only the engine's reads.
func holdsOn(
	ctx context.Context, v *authz.ReservedView, identities []tuple.Subject, name, inSchema string, o tuple.Object, found authz.Object,
) (a authz.Result, err error) {
	if !isCustomRole(name) {
		a, err = v.CheckSet(ctx, o, inSchema, identities)
		if err != nil || a.Decision == authz.Allowed {
			return a, err
		}
	}
	a.Decision = authz.Denied
	if holdsByCustomRole(v, identities, name, found) {
		a.Decision = authz.Allowed
	}
	return a, nil
}

// requirePermission returns an error if the caller lacks a permission.
func (p *Principal) requirePermission(ctx context.Context, v *authz.ReservedView, permission string, resource Resource) error {
	ok, err := p.allows(ctx, v, permission, resource)
	if err != nil {
		return err
	}
	if !ok {
		return orElse(p.requireNotRevokedOn(v, resource), denied(p.Subject, permission, resource))
	}
	return nil
}

// grantingBinding returns a binding that gives the caller a permission or role on a resource, or nil if there
// is none. The IAM's schema has no exclusions, so other tuples cannot cancel the binding. The caller keeps
// the access as long as the binding's tuples exist and its role is unchanged.
func (s *Service) grantingBinding(ctx context.Context, v *authz.ReservedView, p *Principal, name string, resource Resource) (*effectiveBinding, error) {
	if ok, err := p.allows(ctx, v, name, resource); err != nil || !ok {
		return nil, err
	}
	path, err := pathOf(v, resource)
	if err != nil {
		return nil, err
	}
	for b := range membershipOf(v, p.identities()).effectiveBindings(v, path) {
		if ok, err := s.roleGrants(v, b.RoleID, name); err != nil {
			return nil, err
		} else if ok {
			return &b, nil
		}
	}
	return nil, internalError("find what allows", fmt.Errorf("%s has %s on %s, but no binding that gives it", p.Subject, name, resource))
}
