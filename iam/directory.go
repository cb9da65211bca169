package iam

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// NamedResource is a resource with its current name, which is empty if it has none.
type NamedResource struct {
	Resource
	Name string
}

// NamedSubject is a subject with its name and email address, as seen by one organization.
type NamedSubject struct {
	Subject
	Name, Email string
	// Parent is the folder of a service account or the federation of a federated user.
	// It is zero for other subjects.
	Parent NamedResource
}

// NamedGrant is a binding with the names of its role, subject and resource.
type NamedGrant struct {
	RoleID, RoleName string
	Subject          NamedSubject
	Path             []NamedResource // the resource of the binding and its ancestors
	ExpiresAt        int64           // see Binding
}

// nameResource looks up the current name of a resource.
func nameResource(v *authz.ReservedView, r Resource) (NamedResource, error) {
	record, _ := v.Record(namedRecord(r))
	name, err := nameIn(record)
	return NamedResource{r, name}, err
}

// nameSubject looks up the name, email address and parent of a subject. It leaves them empty if
// the subject has been deleted or does not belong to the organization.
func nameSubject(v *authz.ReservedView, who Subject, organization string) (out NamedSubject, err error) {
	out.Subject = who
	switch who.Type {
	case UserAccount, FederatedUser:
		var u User
		if _, err := load(v, userKey(who.ID), &u); err != nil || !slices.Contains(u.Organizations, organization) {
			return out, err
		}
		out.Name = u.Name()
		out.Email = u.seenFrom(organization).Email
		if u.FederationID != "" {
			out.Parent, err = nameResource(v, Resource{FederationKind, u.FederationID})
		}

	case GroupSubject:
		var g Group
		_, err = load(v, groupKey(who.ID), &g)
		if g.OrganizationID == organization {
			out.Name = g.Name
		}

	case ServiceAccount:
		var a Account
		if _, err := load(v, accountKey(who.ID), &a); err != nil {
			return out, err
		}
		folder := Resource{FolderKind, a.FolderID}
		if top, _, err := organizationAbove(v, folder); err != nil || top.ID != organization {
			return out, err
		}
		out.Name = a.Name
		out.Parent, err = nameResource(v, folder)
	}
	return out, err
}

// nameGrant looks up the names of a binding's role, subject and resource.
func nameGrant(v *authz.ReservedView, b BindingAt) (NamedGrant, error) {
	path, err := namedPath(v, b.Resource)
	if err != nil {
		return NamedGrant{}, err
	}
	subject, err := nameSubject(v, b.Subject, path[len(path)-1].ID)
	if err != nil {
		return NamedGrant{}, err
	}
	role, err := nameResource(v, Resource{RoleKind, b.RoleID})
	return NamedGrant{RoleID: b.RoleID, RoleName: role.Name, Subject: subject, Path: path, ExpiresAt: b.ExpiresAt}, err
}

// namedGrants returns one page of bindings with their names.
func (l *listing) namedGrants(all []BindingAt) (page []NamedGrant, next string, err error) {
	from, to, next := l.pageBounds(len(all))
	page = make([]NamedGrant, to-from)
	for i, b := range all[from:to] {
		if page[i], err = nameGrant(l.view, b); err != nil {
			return nil, "", err
		}
	}
	return page, next, nil
}

// Grants lists the bindings of a resource and those that it inherits, nearest first.
func (s *Service) Grants(ctx context.Context, call *Call, resource Resource, p Page) ([]NamedGrant, string, error) {
	l, err := s.list(ctx, call, p, "grants "+resource.String())
	if err != nil {
		return nil, "", err
	}
	if err := l.authorizeAction(ctx, resource, "listAccessBindings"); err != nil {
		return nil, "", err
	}
	path, err := pathOf(l.view, resource)
	if err != nil {
		return nil, "", err
	}
	var all []BindingAt
	for _, r := range path {
		for _, b := range bindingsOn(l.view, r) {
			all = append(all, BindingAt{r, b})
		}
	}
	return l.namedGrants(all)
}

// SearchSubjects searches the users, groups and service accounts of an organization. A subject
// matches if its name or email address contains query, ignoring case, or if its ID equals query.
// The caller must be allowed to grant roles somewhere in the organization.
func (s *Service) SearchSubjects(ctx context.Context, call *Call, organization, query string, p Page) ([]NamedSubject, string, error) {
	if err := checkID("organization_id", organization); err != nil {
		return nil, "", err
	}
	if !isText(query, maxEmail) {
		return nil, "", invalid("query", "", "invalid query", "use up to 320 bytes of printable text")
	}

	l, err := s.list(ctx, call, p, "subjects "+organization+" "+query)
	if err != nil {
		return nil, "", err
	}
	if err := s.authorizeSubjectSearch(ctx, l.current, l.caller, organization); err != nil {
		return nil, "", err
	}

	subjects, err := subjectsIn(ctx, l.view, Resource{OrganizationKind, organization})
	if err != nil {
		return nil, "", err
	}

	defer l.view.ShareTask()()
	part := strings.ToLower(query)
	var all []NamedSubject
	for _, who := range subjects {
		if err := l.view.Pause(ctx); err != nil {
			return nil, "", err
		}
		n, err := nameSubject(l.view, who, organization)
		if err != nil {
			return nil, "", err
		}
		if n.Name != "" && (n.ID == query || strings.Contains(strings.ToLower(n.Name+"\n"+n.Email), part)) {
			all = append(all, n)
		}
	}

	slices.SortFunc(all, func(a, b NamedSubject) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

// authorizeSubjectSearch returns an error unless the caller may grant roles on at least one
// resource in an organization. The error does not reveal whether the organization exists.
func (s *Service) authorizeSubjectSearch(ctx context.Context, v *authz.ReservedView, caller *Principal, organization string) error {
	const manage = "organization-manager.organizations.updateAccessBindings"
	if ok, err := caller.allows(ctx, v, manage, Resource{OrganizationKind, organization}); err != nil || ok {
		return err
	}
	// Ignore public bindings below the organization. Finding them would require reading the public bindings
	// of all organizations.
	m := membershipOf(v, caller.identities())
	delete(m, allUsers)
	delete(m, authenticated)
	for g, err := range m.grants(ctx, v) {
		if err != nil {
			return err
		}
		if g.organization != organization {
			continue
		}
		permissions, err := s.permissionsFrom(ctx, v, caller, g.BindingAt)
		if err != nil || hasAction(permissions, "updateAccessBindings") {
			return err
		}
	}
	e := denied(caller.Subject, manage, Resource{OrganizationKind, organization})
	e.Fix = "only those who may grant roles on the organization or on something in it can search its subjects"
	return e
}

// hasAction reports whether one of the permissions allows an action on some kind of resource.
func hasAction(permissions []string, action string) bool {
	return slices.ContainsFunc(permissions, func(p string) bool { return strings.HasSuffix(p, "."+action) })
}

// subjectsIn returns the users, groups and service accounts of an organization.
func subjectsIn(ctx context.Context, v *authz.ReservedView, organization Resource) ([]Subject, error) {
	var all []Subject
	err := scan(ctx, v, tuple.Filter{Type: resourceType, ID: organization.String(), Relation: userRelation}, func(t tuple.Tuple) {
		all = append(all, subjectOf(t.Subject))
	})
	if err != nil {
		return nil, err
	}
	groups, err := children(ctx, v, organization, GroupKind)
	if err != nil {
		return nil, err
	}
	for _, id := range groups {
		all = append(all, Subject{GroupSubject, id})
	}
	accounts, err := descendants(ctx, v, organization, CloudKind, FolderKind, ServiceAccountKind)
	for _, id := range accounts {
		all = append(all, Subject{ServiceAccount, id})
	}
	return all, err
}

// descendants walks down the tree from r and returns the IDs of the resources at the last level. The kinds
// argument gives the resource kind at each level. For example, if r is an organization, CloudKind followed by
// FolderKind selects all its folders.
func descendants(ctx context.Context, v *authz.ReservedView, r Resource, kinds ...string) ([]string, error) {
	ids, err := children(ctx, v, r, kinds[0])
	if err != nil || len(kinds) == 1 {
		return ids, err
	}
	var all []string
	for _, id := range ids {
		below, err := descendants(ctx, v, Resource{kinds[0], id}, kinds[1:]...)
		if err != nil {
			return nil, err
		}
		all = append(all, below...)
	}
	return all, nil
}
