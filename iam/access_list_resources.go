package iam

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
)

// AllowedQuery selects the resources of a kind on which a subject has a permission.
type AllowedQuery struct {
	Subject Subject
	// Permission may also name a role.
	Permission string
	Kind       string
	// Within limits the list to this resource and its descendants.
	Within Resource
}

// maxSearchedGrants limits how many bindings of a subject and its groups AllowedResources reads for one page.
// The limit is needed because other organizations can create any number of such bindings, for example by
// granting roles to allUsers.
const maxSearchedGrants = 5000

// AllowedResources lists the stored resources that match the query, in no particular order. Callers may list their
// own access. For another subject, they need the listAccessBindings permission for query.Kind on query.Within.
//
// The set of candidate resources is fixed when the first page is read, but access is checked again for each
// page. If access to a resource is revoked in between, later pages omit the resource.
func (s *Service) AllowedResources(ctx context.Context, call *Call, query AllowedQuery, p Page) ([]Resource, string, error) {
	if err := query.Subject.check("subject"); err != nil {
		return nil, "", err
	}
	list, err := s.list(ctx, call, p, strings.Join([]string{"allowed", query.Subject.String(), query.Permission, query.Kind, query.Within.String()}, " "))
	if err != nil {
		return nil, "", err
	}
	if err := list.authorizeAllowedQuery(ctx, &query); err != nil {
		return nil, "", err
	}

	m, err := s.memberships(list.current, query.Subject)
	if err != nil {
		return nil, "", err
	}
	identities := m.subjects()

	var page []Resource
	position := -1
	for r, err := range list.candidates(ctx, &query) {
		if err != nil {
			return nil, "", err
		}
		position++
		if position < list.offset {
			continue
		}

		isAllowed, err := holds(ctx, list.current, identities, query.Permission, r)
		if err != nil {
			return nil, "", err
		}
		if !isAllowed {
			continue
		}

		// The resource may have been moved since the first page.
		path, err := pathOf(list.current, r)
		if err != nil {
			return nil, "", err
		}
		if !slices.Contains(path, query.Within) {
			continue
		}

		if len(page) == list.size {
			return page, list.pageToken(position), nil
		}
		page = append(page, r)
	}
	return page, "", nil
}

// authorizeAllowedQuery checks that q is valid and that the caller may run it. The caller's permission is
// checked only on q.Within. That is sufficient because all resources in the result inherit their permissions
// from q.Within.
func (l *listing) authorizeAllowedQuery(ctx context.Context, q *AllowedQuery) error {
	kind, err := l.s.kindAt(l.current, "kind", q.Kind)
	if err != nil {
		return err
	}
	if _, err := l.s.schemaName(l.current, q.Permission); err != nil {
		return err
	}
	if q.Subject != l.caller.Subject {
		return l.requirePermission(ctx, kind.Permissions+".listAccessBindings", q.Within)
	}
	if !resourceExists(l.current, q.Within) {
		return notFound(q.Within)
	}
	return l.caller.requireNotRevokedOn(l.current, q.Within)
}

// candidates yields the resources of kind q.Kind that might match q. AllowedResources must still check each
// of them. The order is the same for all pages. Iteration stops after an error.
func (l *listing) candidates(ctx context.Context, q *AllowedQuery) iter.Seq2[Resource, error] {
	// When searching for a built-in kind, skip subtrees that cannot contain it. For example, a folder is
	// never inside another folder or inside a registered resource.
	canContainKind := func(r Resource) bool {
		return !slices.Contains(builtInKinds, q.Kind) || (r.Kind != q.Kind && slices.Contains(builtInKinds, r.Kind))
	}
	return func(yield func(Resource, error) bool) {
		roots, err := l.grantedRoots(ctx, q)
		if err != nil {
			yield(Resource{}, err)
			return
		}
		for _, root := range roots {
			for r, err := range subtree(ctx, l.view, root, canContainKind) {
				if err == nil && r.Kind != q.Kind {
					continue
				}
				if !yield(r, err) || err != nil {
					return
				}
			}
		}
	}
}

// grantedRoots narrows the search for q to a set of disjoint subtrees, and returns their roots in sorted
// order. The roots are the topmost resources on which the subject is granted the permission. If the subject
// has more than maxSearchedGrants bindings, grantedRoots gives up and returns just q.Within.
func (l *listing) grantedRoots(ctx context.Context, q *AllowedQuery) ([]Resource, error) {
	m, err := l.s.memberships(l.view, q.Subject)
	if err != nil {
		return nil, err
	}
	isInherited, err := holds(ctx, l.view, m.subjects(), q.Permission, q.Within)
	if err != nil || isInherited {
		return []Resource{q.Within}, err
	}

	granted := map[Resource]bool{}
	searched := 0
	for g, err := range m.grants(ctx, l.view) {
		if err != nil {
			return nil, err
		}
		searched++
		if searched > maxSearchedGrants {
			return []Resource{q.Within}, nil
		}

		grantsPermission, err := l.s.roleGrants(l.view, g.RoleID, q.Permission)
		if err != nil {
			return nil, err
		}
		if grantsPermission {
			granted[g.Resource] = true
		}
	}

	var roots []Resource
	for r := range granted {
		path, err := pathOf(l.view, r)
		if err != nil {
			return nil, err
		}
		if slices.Contains(path, q.Within) && !slices.ContainsFunc(path[1:], func(above Resource) bool { return granted[above] }) {
			roots = append(roots, r)
		}
	}
	slices.SortFunc(roots, func(a, b Resource) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID)) })
	return roots, nil
}
