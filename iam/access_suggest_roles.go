package iam

import (
	"cmp"
	"context"
	"slices"

	"github.com/pemba-authz/pemba/authz"
)

// SuggestedRole is a role that would allow a denied request.
type SuggestedRole struct {
	Role *Role
	// On is the resource on which to grant the role. It is normally the requested resource. If the role
	// cannot be granted there, it is the nearest ancestor where it can.
	On Resource
}

// maxSuggestedRoles limits Reasons.SuggestedRoles.
const maxSuggestedRoles = 3

// suggestRoles fills in out.SuggestedRoles for a denied request. It picks the smallest roles that would give
// the subject the named permission or role. It skips a superset of an earlier suggestion, unless the larger
// role can be granted closer to the resource.
//
// Roles are read from v, the view in which the request was denied. Custom roles are considered only if the
// caller may see them in the current view.
func (s *Service) suggestRoles(ctx context.Context, v, current *authz.ReservedView, caller *Principal, who Subject, name string, out *Reasons) error {
	path := out.Path
	organization := path[len(path)-1]
	seesCustomRoles, err := caller.allows(ctx, current, getOrganization, organization)
	if err != nil {
		return err
	}
	var ids []string
	if seesCustomRoles {
		ids, err = customRoleIDs(ctx, v, organization.ID)
		if err != nil {
			return err
		}
	}

	known, err := s.catalogAt(v)
	if err != nil {
		return err
	}
	for _, r := range known.Roles() {
		ids = append(ids, r.ID)
	}

	all, err := s.rolesGranting(ctx, v, ids, name)
	if err != nil {
		return err
	}
	slices.SortFunc(all, func(a, b *Role) int {
		return cmp.Or(cmp.Compare(len(a.Permissions), len(b.Permissions)), cmp.Compare(a.ID, b.ID))
	})

	for _, r := range all {
		level := slices.IndexFunc(path, func(on Resource) bool { return r.checkGrantable(on, who) == nil })
		isCovered := slices.ContainsFunc(out.SuggestedRoles, func(earlier SuggestedRole) bool {
			return slices.Index(path, earlier.On) <= level && r.hasAllPermissionsOf(earlier.Role)
		})
		if level >= 0 && !isCovered && len(out.SuggestedRoles) < maxSuggestedRoles {
			out.SuggestedRoles = append(out.SuggestedRoles, SuggestedRole{r, path[level]})
		}
	}
	return nil
}

// rolesGranting returns the roles in ids that grant the named permission or role.
func (s *Service) rolesGranting(ctx context.Context, v *authz.ReservedView, ids []string, name string) ([]*Role, error) {
	var all []*Role
	for _, id := range ids {
		if err := authz.Yield(ctx); err != nil {
			return nil, err
		}
		grants, err := s.roleGrants(v, id, name)
		if err != nil {
			return nil, err
		}
		if !grants {
			continue
		}
		r, err := s.roleAt(v, id)
		if err != nil || r == nil {
			return nil, orNotFound(err, Resource{RoleKind, id})
		}
		all = append(all, r)
	}
	return all, nil
}

// hasAllPermissionsOf reports whether r grants every permission that other grants.
func (r *Role) hasAllPermissionsOf(other *Role) bool {
	return !slices.ContainsFunc(other.Permissions, func(p string) bool { return !r.hasPermission(p) })
}

// PastDecision is an Authorize request as recorded in the decision log.
type PastDecision struct {
	Subject Subject
	Action
	// Token and Time are the decision's consistency token and its timestamp in Unix nanoseconds.
	Token string
	Time  int64
}

// ExplainPastDecision is like ExplainAccess, but uses the revision and time of a past decision. The revision
// must be within the history retention period. The result describes the first resource in the path that was
// stored at that revision. Earlier path elements were not stored, and so had no bindings.
//
// The caller must currently have permission to list that resource's bindings, even to explain their own
// access. If the resource has since been moved or deleted, the permission is checked at its former location.
func (s *Service) ExplainPastDecision(ctx context.Context, call *Call, decision PastDecision) (*Reasons, error) {
	if err := decision.Subject.check("subject"); err != nil {
		return nil, err
	}
	if len(decision.Path) == 0 || len(decision.Path) > maxPath {
		return nil, invalid("past_decision.ancestors", "", "the path is empty or too long", "send the path of the decision")
	}

	current, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	past, err := s.view(ctx, authz.Consistency{Mode: authz.Exactly, Token: decision.Token})
	if err != nil {
		return nil, err
	}
	past.Time = decision.Time

	// Use the first stored resource in the path. If there is none, use decision.Path[0], for which permissionOn
	// returns a "not found" error.
	resource := decision.Path[max(0, slices.IndexFunc(decision.Path, func(r Resource) bool { return resourceExists(past, r) }))]
	permission, err := s.permissionOn(past, resource, "listAccessBindings")
	if err != nil {
		return nil, err
	}

	path, err := pathOf(past, resource)
	if err != nil {
		return nil, err
	}
	scope, mayList, err := scopeOf(current, path)
	if err == nil && mayList {
		mayList, err = caller.allows(ctx, current, permission, scope)
	}
	if err != nil || !mayList {
		return nil, orElse(err, denied(caller.Subject, permission, resource))
	}

	out, err := s.reasons(ctx, past, decision.Subject, decision.Permission, resource)
	if err != nil {
		return nil, err
	}
	if !out.Allowed {
		if err := s.suggestRoles(ctx, past, current, caller, decision.Subject, decision.Permission, out); err != nil {
			return nil, err
		}
	}
	return out, out.addNames(past, true)
}
