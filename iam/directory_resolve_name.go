package iam

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// UserKind selects both user accounts and federated users in ResolveName.
const UserKind = userKind

// maxNameBytes is the maximum length of a name passed to ResolveName. maxListedMatches is the maximum number
// of matches that the error for an ambiguous name lists.
const (
	maxNameBytes     = 512
	maxListedMatches = 5
)

// nameScopes gives the scope in which names are unique, for each kind of resource that has names. The value
// is the sequence of kinds that leads from the organization down to the scope. For example, folder names are
// unique within a cloud, so FolderKind maps to {CloudKind}.
var nameScopes = map[string][]string{
	OrganizationKind:       {},
	CloudKind:              {},
	GroupKind:              {},
	RoleKind:               {},
	FederationKind:         {},
	FolderKind:             {CloudKind},
	ServiceAccountKind:     {CloudKind},
	WorkloadFederationKind: {CloudKind, FolderKind},
}

var generatedID = regexp.MustCompile("^(" +
	strings.Join([]string{organizationIDPrefix, containerIDPrefix, iamIDPrefix, catalog.CustomRolePrefix, workloadFederationIDPrefix}, "|") +
	")[0-9a-v]{17}$")

// HasNames reports whether resources of a kind have names. Resources of other services have only IDs.
func HasNames(kind string) bool {
	_, ok := nameScopes[kind]
	return ok
}

// IsID reports whether text looks like the generated ID of a user or a named resource. Such text is never
// looked up as a name. Otherwise an attacker could use another resource's ID as the name of their own, and
// receive the roles meant for that resource.
func IsID(text string) bool { return generatedID.MatchString(text) }

// ResolveName returns the ID of the resource or user with the given name. kind must be UserAccount,
// FederatedUser, UserKind, or a kind for which HasNames is true.
//
// A name is a path such as acme/shop/production, whose leading parts may be IDs. A caller with roles in only
// one organization may omit the leading parts, and the folder of a service account. A user account is named
// by its login alone. An ID, including the ID of a predefined role, is returned unchanged.
//
// Only resources that the caller may see can match, so a hidden resource causes the same error as a missing
// one. An ambiguous name is an error.
func (s *Service) ResolveName(ctx context.Context, call *Call, kind, name string) (string, error) {
	l, err := s.list(ctx, call, Page{}, "name")
	if err != nil {
		return "", err
	}
	isUser := kind == UserKind || kind == string(UserAccount) || kind == string(FederatedUser)
	if !isUser && !HasNames(kind) {
		return "", invalid("kind", kind, "this kind has no names", "use the ID")
	}
	if name == "" || !isText(name, maxNameBytes) {
		return "", invalid("name", "", "invalid name", "use 1 to 512 bytes of printable text, such as acme/shop/production")
	}
	c, err := s.catalogAt(l.view)
	if err != nil {
		return "", err
	}
	_, isRole := c.Role(name)
	if IsID(name) || (kind == RoleKind && isRole) {
		return name, nil
	}
	search := &nameSearch{listing: l, name: name}
	if err := search.run(ctx, kind); err != nil {
		return "", err
	}
	return search.result(kind)
}

// A nameSearch finds all resources or users that have a given name and are visible to the caller.
type nameSearch struct {
	*listing
	name string
	// grants holds the caller's bindings, indexed by organization ID.
	grants map[string][]BindingAt
	// matches holds one path for each match: the matching resource, followed by its ancestors.
	matches [][]NamedResource
}

// run searches the organizations in which the caller has a role. Public bindings do not count, because anybody can create them.
func (n *nameSearch) run(ctx context.Context, kind string) error {
	all, err := n.callerGrants(ctx)
	if err != nil {
		return err
	}
	n.grants = map[string][]BindingAt{}
	for _, b := range all {
		top, _, err := organizationAbove(n.view, b.Resource)
		if err != nil {
			return err
		}
		n.grants[top.ID] = append(n.grants[top.ID], b)
	}
	for id := range n.grants {
		organization := Resource{OrganizationKind, id}
		if HasNames(kind) {
			err = n.searchResources(ctx, organization, kind)
		} else {
			err = n.searchUsers(ctx, organization, kind)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (n *nameSearch) searchResources(ctx context.Context, organization Resource, kind string) error {
	parts := strings.Split(n.name, "/")
	if kind == OrganizationKind {
		return n.consider(ctx, organization, organization, parts)
	}
	scopeKind, scopes := OrganizationKind, []string{organization.ID}
	if kinds := nameScopes[kind]; len(kinds) > 0 {
		var err error
		scopeKind = kinds[len(kinds)-1]
		scopes, err = descendants(ctx, n.view, organization, kinds...)
		if err != nil {
			return err
		}
	}
	for _, scope := range scopes {
		id, found := n.view.Record(nameKey(Resource{scopeKind, scope}, kind, parts[len(parts)-1]))
		if !found {
			continue
		}
		if err := n.consider(ctx, organization, Resource{kind, string(id)}, parts); err != nil {
			return err
		}
	}
	return nil
}

// consider adds r to the matches if the caller may see it and its path ends with the given name parts.
func (n *nameSearch) consider(ctx context.Context, organization, r Resource, parts []string) error {
	if err := authz.Yield(ctx); err != nil {
		return err
	}
	path, err := namedPath(n.view, r)
	if err != nil {
		return err
	}
	if r.Kind == RoleKind {
		// A role has no parent in the tree of resources.
		top, err := nameResource(n.view, organization)
		if err != nil {
			return err
		}
		path = []NamedResource{path[0], top}
	}
	isMatch := endsWith(path, parts)
	if r.Kind == ServiceAccountKind && len(path) > 1 {
		withoutFolder := slices.Delete(slices.Clone(path), 1, 2)
		isMatch = isMatch || endsWith(withoutFolder, parts)
	}
	if !isMatch {
		return nil
	}
	return n.addIfVisible(ctx, organization, path)
}

// endsWith reports whether the parts of a name match a resource and its nearest ancestors. The two lists run
// in opposite directions: the resource is last in the name but first in the path.
func endsWith(path []NamedResource, parts []string) bool {
	if len(parts) > len(path) {
		return false
	}
	for i, part := range parts {
		r := path[len(parts)-1-i]
		if part != r.ID && (IsID(part) || part != r.Name) {
			return false
		}
	}
	return true
}

// searchUsers searches the users of an organization. In the path of a matching user, the Kind field holds the
// user's type.
func (n *nameSearch) searchUsers(ctx context.Context, organization Resource, kind string) error {
	if kind != string(FederatedUser) {
		if err := n.considerUser(ctx, organization, User{Type: UserAccount, Login: n.name}, nil); err != nil {
			return err
		}
	}
	if kind == string(UserAccount) {
		return nil
	}

	federations, err := children(ctx, n.view, organization, FederationKind)
	if err != nil {
		return err
	}

	// Users may choose their own names, which can contain slashes. Such a name must be given with its full
	// path, so that it cannot be mistaken for another user's path.
	parts := strings.SplitN(n.name, "/", 3)
	last := len(parts) - 1
	for _, id := range federations {
		f, err := federationAt(n.view, id)
		if err != nil {
			return err
		}
		if f == nil {
			continue
		}
		if err := n.considerUser(ctx, organization, User{Type: FederatedUser, FederationID: id, Login: f.nameID(parts[last])}, parts[:last]); err != nil {
			return err
		}
	}
	return nil
}

// considerUser looks up a user by login. It adds the user to the matches if all of these hold:
//
//   - The user belongs to the organization.
//   - The path of the user's federation ends with the given name parts.
//   - The caller may see the user.
func (n *nameSearch) considerUser(ctx context.Context, organization Resource, wanted User, parts []string) error {
	id, found := n.view.Record(nameKey(wanted.loginScope(), userKind, wanted.Login))
	if !found {
		return nil
	}
	u, err := userAt(n.view, string(id))
	if err != nil || !slices.Contains(u.Organizations, organization.ID) {
		return err
	}
	parent := organization
	if u.FederationID != "" {
		parent = Resource{FederationKind, u.FederationID}
	}
	above, err := namedPath(n.view, parent)
	if err != nil || !endsWith(above, parts) {
		return err
	}
	user := NamedResource{Resource{string(u.Type), u.ID}, u.Name()}
	return n.addIfVisible(ctx, organization, append([]NamedResource{user}, above...))
}

// addIfVisible adds a match, unless it has been found already or is hidden from the caller.
func (n *nameSearch) addIfVisible(ctx context.Context, organization Resource, path []NamedResource) error {
	r := path[0].Resource
	if slices.ContainsFunc(n.matches, func(m []NamedResource) bool { return m[0].Resource == r }) {
		return nil
	}

	// Users and roles have no bindings, so check the permissions on their federation or organization instead.
	governed := r
	if !HasNames(r.Kind) || r.Kind == RoleKind {
		governed = path[1].Resource
	}

	isVisible, err := n.hasPermissionsWithin(ctx, governed)
	if err != nil {
		return err
	}
	if !isVisible {
		isVisible, err = n.isShownByGrants(ctx, organization, r)
		if err != nil {
			return err
		}
	}

	if isVisible || r.ID == n.caller.Subject.ID {
		n.matches = append(n.matches, path)
	}
	return nil
}

// hasPermissionsWithin reports whether the caller holds any permission on r that is relevant to r's kind or
// to a kind that r can contain.
func (n *nameSearch) hasPermissionsWithin(ctx context.Context, r Resource) (bool, error) {
	c, err := n.s.catalogAt(n.view)
	if err != nil {
		return false, err
	}
	prefixes := c.PermissionPrefixesWithin(r.Kind)
	path, err := pathOf(n.view, r)
	if err != nil {
		return false, err
	}
	for b := range membershipOf(n.view, n.caller.identities()).effectiveBindings(n.view, path) {
		permissions, err := n.s.permissionsFrom(ctx, n.view, n.caller, b.BindingAt)
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(permissions, func(p string) bool { return prefixes[p[:max(strings.LastIndexByte(p, '.'), 0)]] }) {
			return true, nil
		}
	}
	return false, nil
}

// isShownByGrants reports whether the caller's bindings in the organization entitle it to see r's name. That
// is the case if CallerGrants, Grants or SearchSubjects would reveal the name. In addition, callers who may
// grant roles can see custom roles, and callers who may list bindings can see user accounts, whose logins are
// not secret.
func (n *nameSearch) isShownByGrants(ctx context.Context, organization, r Resource) (bool, error) {
	isInBindings := !slices.Contains([]string{OrganizationKind, CloudKind, FolderKind, FederationKind, WorkloadFederationKind}, r.Kind)
	refersToResource := func(b Binding) bool { return b.RoleID == r.ID || b.Subject.ID == r.ID }

	for _, g := range n.grants[organization.ID] {
		path, err := pathOf(n.view, g.Resource)
		if err != nil {
			return false, err
		}
		if slices.Contains(path, r) || refersToResource(g.Binding) {
			return true, nil
		}

		permissions, err := n.s.permissionsFrom(ctx, n.view, n.caller, g)
		if err != nil {
			return false, err
		}
		if isInBindings && hasAction(permissions, "updateAccessBindings") {
			return true, nil
		}

		list, err := n.s.permissionOn(n.view, g.Resource, "listAccessBindings")
		if err != nil {
			return false, err
		}
		if !isInBindings || !slices.Contains(permissions, list) {
			continue
		}
		isBoundOn := func(above Resource) bool { return slices.ContainsFunc(bindingsOn(n.view, above), refersToResource) }
		if r.Kind == string(UserAccount) || slices.ContainsFunc(path, isBoundOn) {
			return true, nil
		}
	}
	return false, nil
}

// result returns the ID of the only match.
func (n *nameSearch) result(kind string) (string, error) {
	if len(n.matches) == 1 {
		path := n.matches[0]
		if len(n.grants) > 1 && !n.isWholePath(path) {
			return "", invalid("name", n.name, fmt.Sprintf("you have roles in several organizations, so the name %q needs its whole path", n.name),
				"its only match is "+pathText(path))
		}
		return path[0].ID, nil
	}
	if len(n.matches) == 0 {
		return "", &Error{
			Reason:  apierr.ResourceNotFound,
			Detail:  apierr.ResourceType(kind),
			Field:   "name",
			Value:   n.name,
			Message: fmt.Sprintf("there is no %s %q that you may see", kind, n.name),
			Fix:     "check the name, or use the ID",
		}
	}
	var texts []string
	for _, path := range n.matches {
		texts = append(texts, pathText(path)+" ("+path[0].ID+")")
	}
	slices.Sort(texts)
	listed := strings.Join(texts[:min(len(texts), maxListedMatches)], ", ")
	return "", invalid("name", n.name, fmt.Sprintf("the name %q is ambiguous; its %d matches include %s", n.name, len(texts), listed),
		"use a longer path or the ID")
}

// isWholePath reports whether the searched name is fully qualified for the given match. No other organization
// can create a resource with the same fully qualified name.
//
// A short name is not safe in this way, because any organization can enter the search by granting the caller
// a role. If the intended resource is missing or hidden, the name could resolve to that organization's
// resource instead.
func (n *nameSearch) isWholePath(match []NamedResource) bool {
	parts := strings.Split(n.name, "/")
	return len(parts) >= len(match) || IsID(parts[0]) || match[0].Kind == string(UserAccount)
}

// namedPath returns a resource followed by its ancestors, each with its name.
func namedPath(v *authz.ReservedView, r Resource) ([]NamedResource, error) {
	path, err := pathOf(v, r)
	if err != nil {
		return nil, err
	}
	named := make([]NamedResource, len(path))
	for i, p := range path {
		named[i], err = nameResource(v, p)
		if err != nil {
			return nil, err
		}
	}
	return named, nil
}

// pathText formats the result of namedPath from the organization down, such as acme/shop/production. It uses the ID
// of a resource that has no name.
func pathText(path []NamedResource) string {
	var parts []string
	for _, r := range slices.Backward(path) {
		parts = append(parts, cmp.Or(r.Name, r.ID))
	}
	return strings.Join(parts, "/")
}
