package iam

import (
	"context"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
)

// Self describes the authenticated caller of a request.
type Self struct {
	Caller *Principal
	Name   string
	// Organizations lists the organizations in which the caller has a role, sorted by ID.
	Organizations []NamedResource
}

// Self describes the caller.
func (s *Service) Self(ctx context.Context, call *Call) (*Self, error) {
	l, err := s.list(ctx, call, Page{}, "self")
	if err != nil {
		return nil, err
	}
	out := &Self{Caller: l.caller}
	if out.Name, err = subjectName(l.view, l.caller.Subject); err != nil {
		return nil, err
	}

	grants, err := l.callerGrants(ctx)
	if err != nil {
		return nil, err
	}
	var ids []string
	for _, g := range grants {
		if top, ok, err := organizationAbove(l.view, g.Resource); err != nil {
			return nil, err
		} else if ok {
			ids = append(ids, top.ID)
		}
	}

	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		organization, err := nameResource(l.view, Resource{OrganizationKind, id})
		if err != nil {
			return nil, err
		}
		out.Organizations = append(out.Organizations, organization)
	}
	return out, nil
}

// subjectName returns the name of a service account or the login of a user.
func subjectName(v *authz.ReservedView, who Subject) (string, error) {
	if who.Type == ServiceAccount {
		account, err := nameResource(v, Resource{ServiceAccountKind, who.ID})
		return account.Name, err
	}
	u, err := userAt(v, who.ID)
	if err != nil {
		return "", err
	}
	return u.Name(), nil
}

// CallerGrants lists the bindings of the caller and of the caller's groups. It omits bindings of
// public groups such as allUsers, because any unrelated organization can create those.
func (s *Service) CallerGrants(ctx context.Context, call *Call, p Page) ([]NamedGrant, string, error) {
	l, err := s.list(ctx, call, p, "caller grants")
	if err != nil {
		return nil, "", err
	}
	all, err := l.callerGrants(ctx)
	if err != nil {
		return nil, "", err
	}
	return l.namedGrants(all)
}

func (l *listing) callerGrants(ctx context.Context) ([]BindingAt, error) {
	// Always read the current view. This list needs no permission, so an old page token would
	// otherwise show roles that have been revoked.
	l.view = l.current
	return l.visibleGrants(ctx, membershipOf(l.view, l.caller.identities()), l.caller.Subject)
}

// CallerPermissions lists the caller's permissions on a resource, in sorted order. It includes only
// permissions with the given prefix. The list is empty if the resource does not exist.
func (s *Service) CallerPermissions(ctx context.Context, call *Call, resource Resource, prefix string, p Page) ([]string, string, error) {
	l, err := s.list(ctx, call, p, "caller permissions "+resource.String()+" "+prefix)
	if err != nil {
		return nil, "", err
	}

	c, err := s.catalogAt(l.current)
	if err != nil {
		return nil, "", err
	}
	if _, ok := c.Kind(resource.Kind); !ok {
		return nil, "", invalid("resource", resource.Kind, "unknown resource kind", "\"pemba iam catalog kinds\" lists all kinds")
	}

	path, err := pathOf(l.current, resource)
	if err != nil {
		return nil, "", err
	}

	seenRoles := map[string]bool{}
	// matchesPrefix records, for each of the caller's permissions, whether it has the requested prefix.
	matchesPrefix := map[string]bool{}
	for b := range membershipOf(l.current, l.caller.identities()).effectiveBindings(l.current, path) {
		if seenRoles[b.RoleID] {
			continue
		}
		seenRoles[b.RoleID] = true
		permissions, err := s.permissionsFrom(ctx, l.current, l.caller, b.BindingAt)
		if err != nil {
			return nil, "", err
		}
		for _, permission := range permissions {
			matchesPrefix[permission] = strings.HasPrefix(permission, prefix)
		}
	}

	all := slices.DeleteFunc(slices.Clone(c.Permissions()), func(permission string) bool { return !matchesPrefix[permission] })
	slices.Sort(all)
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// permissionsFrom returns the permissions that a binding grants to the caller. The result is empty if the
// caller's login has been revoked in the binding's organization. To detect that, it runs a full check for one
// of the permissions.
func (s *Service) permissionsFrom(ctx context.Context, v *authz.ReservedView, caller *Principal, b BindingAt) ([]string, error) {
	c, err := s.catalogAt(v)
	if err != nil {
		return nil, err
	}
	role, err := s.roleAt(v, b.RoleID)
	if err != nil || role == nil {
		return nil, err
	}
	// A custom role may list permissions that the catalog no longer has.
	i := slices.IndexFunc(role.Permissions, c.HasPermission)
	if i < 0 {
		return nil, nil
	}
	if ok, err := caller.allows(ctx, v, role.Permissions[i], b.Resource); err != nil || !ok {
		return nil, err
	}
	return role.Permissions, nil
}
