package iam

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// Reasons explains an access decision: whether a subject has a permission or role on a resource, and which
// bindings grant it.
type Reasons struct {
	Allowed bool
	// Path holds the resource followed by its ancestors. The ancestors are omitted for callers who ask about
	// their own access and have no role on the resource.
	Path []Resource
	// Bindings are the bindings that grant the access, starting with those nearest to the
	// resource. Each names either the subject itself or one of its groups.
	Bindings []BindingAt
	// SuggestedRoles lists roles that would grant the access, starting with the role that has the fewest
	// permissions. It is set only if access is denied and the caller may list the resource's bindings.
	SuggestedRoles []SuggestedRole
	// Disabled is set if the subject has bindings that grant the access but its account is not active. In
	// that case Allowed is false.
	Disabled *DisabledSubject
	// Names holds the display names of the subjects, resources and custom roles in Bindings and
	// SuggestedRoles. The key is the String form of a subject or resource, or the ID of a custom role.
	Names map[string]string
	// Token is the consistency token of the view that was read.
	Token string
}

// A DisabledSubject describes why a subject cannot use its bindings. If Suspended and Expired are both false,
// the subject does not exist.
type DisabledSubject struct {
	Suspended, Expired bool
	Message            string
}

// addNames fills in r.Names. Bindings of public groups, such as allUsers, can belong to an organization that
// the caller is not part of. They are included only if withPublic is true.
func (r *Reasons) addNames(v *authz.ReservedView, withPublic bool) error {
	for _, b := range r.Bindings {
		if t := b.Subject.tuple(); !withPublic && (t == allUsers || t == authenticated) {
			continue
		}
		g, err := nameGrant(v, b)
		if err != nil {
			return err
		}
		r.Names[b.RoleID] = g.RoleName
		r.Names[b.Subject.String()] = g.Subject.Name
		r.Names[b.Resource.String()] = g.Path[0].Name
	}
	for _, s := range r.SuggestedRoles {
		on, err := nameResource(v, s.On)
		if err != nil {
			return err
		}
		r.Names[s.Role.ID] = s.Role.Name
		r.Names[s.On.String()] = on.Name
	}
	maps.DeleteFunc(r.Names, func(_, name string) bool { return name == "" })
	return nil
}

// denyIfDisabled changes the result to a denial if the subject is a suspended, expired or deleted account.
// This keeps the result consistent with Authorize, which rejects such accounts during authentication.
// Bindings alone are not enough to decide: a binding for allUsers matches even a deleted account.
func (r *Reasons) denyIfDisabled(v *authz.ReservedView, who Subject) error {
	if who.Type == GroupSubject || who.Type == System {
		return nil
	}
	err := new(Principal).requireUsable(v, who)
	e, ok := errors.AsType[*Error](err)
	if ok && e.Reason == apierr.AccountNotActive {
		var state disabledRecord
		_, err = load(v, disabledKey(who.ID), &state)
		r.Allowed = false
		r.Disabled = &DisabledSubject{Suspended: state.Suspended, Expired: state.hasExpired(v.Time), Message: e.Message}
	}
	return err
}

// authorizeAccessQuery checks that the caller may inspect a subject's access to a resource. Callers may
// inspect their own access. To inspect another subject's access, they need permission to list the resource's
// bindings.
func (s *Service) authorizeAccessQuery(ctx context.Context, v *authz.ReservedView, caller *Principal, who Subject, resource Resource) error {
	permission, err := s.permissionOn(v, resource, "listAccessBindings")
	if err != nil {
		return err
	}
	if who == caller.Subject {
		return caller.requireNotRevokedOn(v, resource)
	}
	return caller.requirePermission(ctx, v, permission, resource)
}

// ExplainAccess returns the bindings that give a subject a permission or a role on a resource.
// Callers may ask about themselves; to ask about others they need permission to list
// the resource's bindings.
func (s *Service) ExplainAccess(ctx context.Context, call *Call, who Subject, name string, resource Resource) (*Reasons, error) {
	if err := who.check("subject"); err != nil {
		return nil, err
	}
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	if err := s.authorizeAccessQuery(ctx, v, caller, who, resource); err != nil {
		return nil, err
	}

	out, err := s.reasons(ctx, v, who, name, resource)
	if err != nil {
		return nil, err
	}

	permission, err := s.permissionOn(v, resource, "listAccessBindings")
	if err != nil {
		return nil, err
	}
	mayList, err := caller.allows(ctx, v, permission, resource)
	if err != nil {
		return nil, err
	}

	if out.Allowed {
		return out, cmp.Or(out.denyIfDisabled(v, who), out.addNames(v, mayList))
	}
	if mayList {
		return out, cmp.Or(s.suggestRoles(ctx, v, v, caller, who, name, out), out.addNames(v, true))
	}

	// The caller is inspecting their own access, possibly to a resource in another organization. Reveal the
	// resource's ancestors only if the caller has a role on the resource.
	for range membershipOf(v, caller.identities()).effectiveBindings(v, out.Path) {
		return out, nil
	}
	out.Path = out.Path[:1]
	return out, nil
}

// reasons computes the result of ExplainAccess at the view v. It does not check the caller's permissions.
func (s *Service) reasons(ctx context.Context, v *authz.ReservedView, who Subject, name string, resource Resource) (*Reasons, error) {
	if _, err := s.schemaName(v, name); err != nil {
		return nil, err
	}
	m, err := s.memberships(v, who)
	if err != nil {
		return nil, err
	}
	out := &Reasons{Token: v.Token, Names: map[string]string{}}
	if out.Allowed, err = holds(ctx, v, m.subjects(), name, resource); err != nil {
		return nil, err
	}
	if out.Path, err = pathOf(v, resource); err != nil {
		return nil, err
	}
	for binding := range m.effectiveBindings(v, out.Path) {
		if ok, err := s.roleGrants(v, binding.RoleID, name); err != nil {
			return nil, err
		} else if ok {
			out.Bindings = append(out.Bindings, binding.BindingAt)
		}
	}
	if hasBindings := len(out.Bindings) > 0; out.Allowed != hasBindings {
		return nil, internalError("explain a decision", fmt.Errorf("%s has %s on %s: %v, by %d bindings", who, name, resource, out.Allowed, len(out.Bindings)))
	}
	return out, nil
}

// subjects returns the subject with all its groups.
func (m membership) subjects() []tuple.Subject {
	var out []tuple.Subject
	for t := range m {
		out = append(out, t)
	}
	return out
}

// roleGrants reports whether a role grants the named permission or role. A role grants itself, its
// permissions, and everything that its included roles grant.
func (s *Service) roleGrants(v *authz.ReservedView, role, name string) (bool, error) {
	if role == name {
		return true, nil
	}
	if isCustomRole(role) {
		return v.Has(grantsTuple(role, name).Key()), nil
	}
	r, err := s.roleAt(v, role)
	if err != nil || r == nil {
		return false, err
	}
	if r.hasPermission(name) {
		return true, nil
	}
	for _, included := range r.Includes {
		if ok, err := s.roleGrants(v, included, name); err != nil || ok {
			return ok, err
		}
	}
	return false, nil
}

// AllowedSubjects lists the subjects that have a permission or a role on a resource: users,
// service accounts, groups and system groups. It also lists the members of groups,
// but not those of system groups.
func (s *Service) AllowedSubjects(ctx context.Context, call *Call, name string, resource Resource, p Page) ([]NamedSubject, string, error) {
	l, err := s.list(ctx, call, p, "who "+name+" "+resource.String())
	if err != nil {
		return nil, "", err
	}
	if err := l.authorizeAction(ctx, resource, "listAccessBindings"); err != nil {
		return nil, "", err
	}
	if _, err := s.schemaName(l.view, name); err != nil {
		return nil, "", err
	}

	all, err := s.grantedSubjects(ctx, l.view, name, resource)
	if err != nil {
		return nil, "", err
	}
	organization, _, err := organizationAbove(l.view, resource)
	if err != nil {
		return nil, "", err
	}

	from, to, next := l.pageBounds(len(all))
	page := make([]NamedSubject, to-from)
	for i, who := range all[from:to] {
		if page[i], err = nameSubject(l.view, who, organization.ID); err != nil {
			return nil, "", err
		}
		// Permission to list access bindings does not cover the email addresses of group members.
		page[i].Email = ""
	}
	return page, next, nil
}

// subjectTypes lists the subject types that can appear in a binding. AllowedSubjects sorts its results in
// this order.
var subjectTypes = []SubjectType{UserAccount, FederatedUser, ServiceAccount, GroupSubject, System}

// grantedSubjects returns the subjects that have the named permission or role on a resource, sorted by type
// and ID. For a group, the result includes both the group and its members.
func (s *Service) grantedSubjects(ctx context.Context, v *authz.ReservedView, name string, resource Resource) ([]Subject, error) {
	path, err := pathOf(v, resource)
	if err != nil {
		return nil, err
	}

	found := map[Subject]bool{}
	for _, r := range path {
		for _, b := range bindingsOn(v, r) {
			if err := authz.Yield(ctx); err != nil {
				return nil, err
			}

			grants, err := s.roleGrants(v, b.RoleID, name)
			if err != nil {
				return nil, err
			}
			if !grants || found[b.Subject] {
				continue
			}
			found[b.Subject] = true

			if b.Subject.Type != GroupSubject {
				continue
			}
			members := tuple.Filter{Type: groupType, ID: b.Subject.ID, Relation: memberRelation}
			if err := scan(ctx, v, members, func(t tuple.Tuple) { found[subjectOf(t.Subject)] = true }); err != nil {
				return nil, err
			}
		}
	}

	return slices.SortedFunc(maps.Keys(found), func(a, b Subject) int {
		return cmp.Or(cmp.Compare(slices.Index(subjectTypes, a.Type), slices.Index(subjectTypes, b.Type)), cmp.Compare(a.ID, b.ID))
	}), nil
}

// SubjectGrants lists the bindings that apply to a subject on a resource, including inherited
// ones, nearest first. Without a resource it lists all bindings of the subject and
// its groups. Callers who ask about another subject see only the bindings in
// organizations whose bindings they may list.
func (s *Service) SubjectGrants(ctx context.Context, call *Call, who Subject, resource Resource, p Page) ([]BindingAt, string, error) {
	if err := who.check("subject"); err != nil {
		return nil, "", err
	}
	l, err := s.list(ctx, call, p, "what "+who.String()+" "+resource.String())
	if err != nil {
		return nil, "", err
	}
	m, err := s.memberships(l.view, who)
	if err != nil {
		return nil, "", err
	}
	var all []BindingAt
	if resource == (Resource{}) {
		all, err = l.visibleGrants(ctx, m, who)
	} else {
		all, err = l.bindingsOn(ctx, m, who, resource)
	}
	if err != nil {
		return nil, "", err
	}
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// bindingsOn returns a subject's direct and inherited bindings on a resource. m must be the subject's
// membership.
func (l *listing) bindingsOn(ctx context.Context, m membership, who Subject, resource Resource) ([]BindingAt, error) {
	if err := l.s.authorizeAccessQuery(ctx, l.current, l.caller, who, resource); err != nil {
		return nil, err
	}
	path, err := pathOf(l.view, resource)
	if err != nil {
		return nil, err
	}
	var out []BindingAt
	for binding := range m.effectiveBindings(l.view, path) {
		out = append(out, binding.BindingAt)
	}
	return out, nil
}

// visibleGrants returns the bindings of a subject and its groups. m must be the subject's membership.
//
// When asking about another subject, callers see only the organizations in which they may list bindings.
// Bindings of a public group, such as allUsers, are included only if the subject is that group itself.
func (l *listing) visibleGrants(ctx context.Context, m membership, who Subject) ([]BindingAt, error) {
	for _, public := range []tuple.Subject{allUsers, authenticated} {
		if public != who.tuple() {
			delete(m, public)
		}
	}
	canList := map[string]bool{}
	return l.sortedGrants(ctx, m.grants(ctx, l.view), func(organization string) (ok bool, err error) {
		if slices.Contains(l.caller.revokedIn, organization) {
			return false, nil
		}
		if who == l.caller.Subject {
			return true, nil
		}
		ok, isKnown := canList[organization]
		if !isKnown {
			ok, err = l.caller.allows(ctx, l.current, listOrganizationBindings, Resource{OrganizationKind, organization})
			canList[organization] = ok
		}
		return ok, err
	})
}

const listOrganizationBindings = "organization-manager.organizations.listAccessBindings"

// grant is a binding and the organization that contains its resource.
type grant struct {
	BindingAt
	organization string
}

// grants yields all bindings of the subjects in m, and stops after yielding an error. If m contains a public
// group, the result includes that group's bindings in every organization.
func (m membership) grants(ctx context.Context, v *authz.ReservedView) iter.Seq2[grant, error] {
	return func(yield func(grant, error) bool) {
		for who := range m {
			for t := range v.Tuples(tuple.Filter{Type: resourceType, SubjectType: who.Type, SubjectID: who.ID, SubjectRelation: relationFilter(who)}) {
				if err := authz.Yield(ctx); err != nil {
					yield(grant{}, err)
					return
				}
				if !isRole(t.Relation) {
					continue
				}
				b := bindingOf(t)
				top, _, err := organizationAbove(v, b.Resource)
				if !yield(grant{b, top.ID}, err) || err != nil {
					return
				}
			}
		}
	}
}

// maxScannedPublic limits how many public bindings grantsCovering scans. If the cluster has more,
// grantsCovering walks the organization's resources instead.
const maxScannedPublic = 1000

// grantsCovering yields all bindings that the subjects in m have in an organization. It may also yield
// bindings from other organizations, so the caller must filter the results. Iteration stops after an error.
func (m membership) grantsCovering(ctx context.Context, v *authz.ReservedView, organization Resource) iter.Seq2[grant, error] {
	if !hasManyPublicBindings(v) {
		return m.grants(ctx, v)
	}
	return func(yield func(grant, error) bool) {
		for pending := []Resource{organization}; len(pending) > 0; {
			r := pending[len(pending)-1]
			pending = pending[:len(pending)-1]
			for _, t := range m.bindingsOn(v, r) {
				if !yield(grant{bindingOf(t), organization.ID}, nil) {
					return
				}
			}
			below := tuple.Filter{Type: resourceType, Relation: parentRelation, SubjectType: resourceType, SubjectID: r.String()}
			err := scan(ctx, v, below, func(t tuple.Tuple) { pending = append(pending, resourceOf(t.Object.ID)) })
			if err := cmp.Or(err, authz.Yield(ctx)); err != nil {
				yield(grant{}, err)
				return
			}
		}
	}
}

func hasManyPublicBindings(v *authz.ReservedView) bool {
	n := 0
	for _, id := range []string{AllUsers, AllAuthenticatedUsers} {
		for range withExpired(v).Tuples(grantedTo(Subject{System, id})) {
			n++
			if n > maxScannedPublic {
				return true
			}
		}
	}
	return false
}

// sortedGrants collects grants into a slice sorted by resource. It keeps a grant only if selects returns true
// for the grant's organization. The slice can be larger than the stored tuples, so it is charged to the
// memory budget for large queries.
func (l *listing) sortedGrants(ctx context.Context, grants iter.Seq2[grant, error], selects func(organization string) (bool, error)) ([]BindingAt, error) {
	const bindingBytes, bindingsPerRaise = 256, 1024
	lease := l.s.tenant.Scheduler().Memory.Lease(work.Of(ctx).Owner())
	defer lease.Release()

	var out []BindingAt
	for g, err := range grants {
		if err != nil {
			return nil, err
		}
		isSelected, err := selects(g.organization)
		if err != nil {
			return nil, err
		}
		if !isSelected {
			continue
		}

		out = append(out, g.BindingAt)
		if len(out)%bindingsPerRaise != 0 {
			continue
		}
		if err := lease.Raise(int64(len(out)) * bindingBytes); err != nil {
			return nil, authz.WorkError(err)
		}
	}

	slices.SortFunc(out, func(a, b BindingAt) int {
		if a.Resource == b.Resource {
			return compareBindings(a.Binding, b.Binding)
		}
		if a.Resource.Kind == b.Resource.Kind {
			return strings.Compare(a.Resource.ID, b.Resource.ID)
		}
		return strings.Compare(a.Resource.String(), b.Resource.String())
	})
	return out, nil
}

// SubjectBindings lists the bindings of a subject and its groups on an organization
// and everything below it.
func (s *Service) SubjectBindings(ctx context.Context, call *Call, subjectID, organizationID string, p Page) ([]BindingAt, string, error) {
	if err := checkID("organization_id", organizationID); err != nil {
		return nil, "", err
	}
	l, err := s.list(ctx, call, p, "subject "+subjectID+" "+organizationID)
	if err != nil {
		return nil, "", err
	}
	if err := l.authorizeAction(ctx, Resource{OrganizationKind, organizationID}, "listAccessBindings"); err != nil {
		return nil, "", err
	}
	who, err := subjectWithID(l.view, subjectID)
	if err != nil {
		return nil, "", err
	}
	m, err := s.memberships(l.view, who)
	if err != nil {
		return nil, "", err
	}
	grants := m.grantsCovering(ctx, l.view, Resource{OrganizationKind, organizationID})
	all, err := l.sortedGrants(ctx, grants, func(organization string) (bool, error) { return organization == organizationID, nil })
	if err != nil {
		return nil, "", err
	}
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// subjectWithID returns the subject with the given ID, whatever its type.
func subjectWithID(v *authz.ReservedView, id string) (Subject, error) {
	if system := (Subject{System, id}); system.check("subject_id") == nil {
		return system, nil
	}
	if _, ok := v.Record(accountKey(id)); ok {
		return Subject{ServiceAccount, id}, nil
	}
	if _, ok := v.Record(groupKey(id)); ok {
		return Subject{GroupSubject, id}, nil
	}
	var u User
	if found, err := load(v, userKey(id), &u); err != nil || found {
		return u.Subject(), err
	}
	return Subject{}, &Error{
		Reason:  apierr.ResourceNotFound,
		Detail:  apierr.ResourceSubject,
		Field:   "subject_id",
		Value:   id,
		Message: "unknown subject " + id,
		Fix:     "check the ID",
	}
}
