package catalog

import (
	"slices"
	"strings"
)

const (
	scopesSection = "scopes"

	// servicesScope is the ID of the API key scope that covers all services except the ones that manage
	// access. No other scope covers operator-declared services. If the catalog has no [scopes] section, this
	// is the only scope.
	servicesScope = "pemba.services"
)

// A Scope is a set of permissions for which API keys can be used.
type Scope struct {
	ID string
	// Default is true if the scope is given to API keys that are created without explicit scopes.
	Default bool

	permissions bits
}

// Scopes returns all scopes, sorted by ID.
func (c *Catalog) Scopes() []*Scope { return c.scopes }

// HasScope reports whether the catalog has a scope.
func (c *Catalog) HasScope(id string) bool { return c.scopeOf[id] != nil }

// DefaultScopes returns the IDs of the scopes that have the flag Default, sorted.
func (c *Catalog) DefaultScopes() []string {
	var ids []string
	for _, scope := range c.scopes {
		if scope.Default {
			ids = append(ids, scope.ID)
		}
	}
	return ids
}

// InScope reports whether an API key with the given scopes can be used for a permission. Unknown scopes are
// ignored. If permission is a role ID, the result is false.
func (c *Catalog) InScope(scopes []string, permission string) bool {
	i, ok := c.indexOf[permission]
	if !ok {
		return false
	}
	return slices.ContainsFunc(scopes, func(id string) bool {
		scope := c.scopeOf[id]
		return scope != nil && scope.permissions.has(i)
	})
}

// ScopesWith returns the IDs of the scopes that have a permission, sorted.
func (c *Catalog) ScopesWith(permission string) []string {
	i, ok := c.indexOf[permission]
	var ids []string
	for _, scope := range c.scopes {
		if ok && scope.permissions.has(i) {
			ids = append(ids, scope.ID)
		}
	}
	return ids
}

// isManaging reports whether a permission belongs to a service that manages access. No scope may
// contain such a permission, because API keys must not create credentials or grant roles.
func isManaging(permission string) bool {
	service, _, _ := strings.Cut(permission, ".")
	return service == "iam" || service == "resource-manager" || service == "organization-manager"
}

// scopes parses the scopes of API keys. The fields of a row are the ID, a flag and a list of selectors.
func (p *parser) scopes() error {
	c := p.cat
	c.scopeOf = map[string]*Scope{}
	words := 0
	if p.rows[scopesSection] == nil {
		p.addScope(&Scope{ID: servicesScope, Default: true, permissions: p.allServices()})
	}

	for _, r := range p.rows[scopesSection] {
		scope := &Scope{ID: r.fields[0], Default: r.fields[1] == "default"}
		words += len(r.list(2))
		switch {
		case len(c.scopes) == maxScopes || words > maxSelectors:
			return r.errorf("more than %d scopes or %d words in them", maxScopes, maxSelectors)
		case len(scope.ID) > maxScopeID || strings.ContainsFunc(scope.ID, isOutsideScopeID):
			return r.errorf("%.100q is not a scope; use at most %d letters, digits and characters of \"._-\"", scope.ID, maxScopeID)
		case c.scopeOf[scope.ID] != nil:
			return r.errorf("duplicate scope %s", scope.ID)
		case !scope.Default && r.fields[1] != "-":
			return r.errorf(`%.100q is not a flag; use "default" or "-"`, r.fields[1])
		}

		permissions, _, err := p.selectAll(r.list(2), r)
		if err != nil {
			return err
		}
		scope.permissions = permissions
		for i := range scope.permissions.all() {
			if isManaging(c.permissions[i]) {
				return r.errorf("the scope %s has %s, but API keys cannot be used for iam, resource-manager and organization-manager", scope.ID, c.permissions[i])
			}
		}
		p.addScope(scope)
	}

	slices.SortFunc(c.scopes, func(a, b *Scope) int { return strings.Compare(a.ID, b.ID) })
	return nil
}

// isOutsideScopeID reports whether the character r is invalid in a scope ID.
func isOutsideScopeID(r rune) bool {
	return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune("._-", r)
}

func (p *parser) addScope(scope *Scope) {
	if scope.ID == servicesScope {
		// Add the permissions of declared services explicitly, because the scope's selectors match only
		// permissions that a primitive role grants.
		for _, i := range p.cat.declaredPermissions() {
			scope.permissions.add(i)
		}
	}
	p.cat.scopes = append(p.cat.scopes, scope)
	p.cat.scopeOf[scope.ID] = scope
}

// allServices returns the permissions of servicesScope.
func (p *parser) allServices() bits {
	all := newBits(len(p.cat.permissions))
	p.verbTable.eachSelected("*.*.*", false, func(i int) {
		if !isManaging(p.cat.permissions[i]) {
			all.add(i)
		}
	})
	return all
}
