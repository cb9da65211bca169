package catalog

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
)

// servicesSection is the name of the optional catalog section that holds operator-declared services. Each
// line is one Service, encoded as JSON. The section must come last.
const servicesSection = "services"

// These constants limit the permissions and the roles of one service.
const (
	maxServicePermissions = 1_000
	maxServiceRoles       = 100
)

// These constants limit the total size of all declared services. They reserve half of each parser limit for
// the built-in catalog, so that an update of that catalog always fits.
const (
	maxDeclaredPermissions = maxPermissions / 2
	maxDeclaredRoles       = maxRoles / 2
	// maxDeclaredBytes limits the size of the section [services].
	maxDeclaredBytes = 512 << 10
)

const (
	folderKind        = "resource-manager.folder"
	organizationOwner = "organization-manager.organizations.owner"
)

// containerKinds are the only built-in resource kinds that a Service can refer to.
var containerKinds = []string{"organization-manager.organization", "resource-manager.cloud", folderKind}

// tierOfRole maps each primitive role to the highest permission tier that it grants. The value "none" stands
// for permissions that no primitive role grants.
var tierOfRole = map[string]string{"auditor": "audit", "viewer": "read", "editor": "edit", "admin": "admin", "none": "apart"}

// standardActions lists the actions that every resource kind has. It maps each action to the weakest
// primitive role that grants it by default.
var standardActions = map[string]string{
	"get":                  "auditor",
	"list":                 "auditor",
	"listOperations":       "auditor",
	"listAccessBindings":   "auditor",
	"create":               "editor",
	"update":               "editor",
	"delete":               "editor",
	"use":                  "editor",
	"updateAccessBindings": "admin",
}

// A Service is a set of resource kinds and roles that an operator adds to the catalog. It owns every kind,
// permission and role whose ID begins with the service's name and a dot. It cannot refer to anything outside
// this namespace, except that organizations, clouds and folders can be parents of its kinds.
type Service struct {
	Name string `json:"name"`
	// Version is incremented on each change to the service. It is 0 for a service that does not exist yet.
	Version int64 `json:"version"`
	// Kinds and Roles are indexed by their IDs, such as "docs.document" and "docs.reader".
	Kinds map[string]ServiceKind `json:"kinds,omitempty"`
	Roles map[string]ServiceRole `json:"roles,omitempty"`
}

// A ServiceKind declares a kind of resource and its permissions.
type ServiceKind struct {
	// Plural is the middle word of the kind's permissions, such as "documents" in "docs.documents.get". The
	// default is the second word of the kind's ID with "s" appended.
	Plural string `json:"plural,omitempty"`
	// Parents lists the kinds that can contain this one. The default is a folder.
	Parents []string `json:"parents,omitempty"`
	// Actions maps an action, the last word of a permission, to the weakest primitive role that grants it.
	// The value "none" means that no primitive role grants the action. Entries extend or override the
	// standard actions.
	Actions map[string]string `json:"actions,omitempty"`
}

// A ServiceRole declares a role. It can be granted on organizations, clouds, folders and the service's kinds.
type ServiceRole struct {
	Description string   `json:"description,omitempty"`
	Includes    []string `json:"includes,omitempty"`
	Permissions []string `json:"permissions,omitempty"`
}

// A ServiceError describes an invalid declaration in a Service.
type ServiceError struct {
	// Entry is the ID of the invalid kind or role. If the error concerns the whole service, Entry is the
	// service's name.
	Entry string
	Text  string
}

func (e *ServiceError) Error() string { return fmt.Sprintf("%.100s: %s", e.Entry, e.Text) }

// IsEmpty reports whether s declares nothing.
func (s Service) IsEmpty() bool { return len(s.Kinds)+len(s.Roles) == 0 }

// DeclaresSame reports whether s and other differ at most in their versions.
func (s Service) DeclaresSame(other Service) bool {
	other.Version = s.Version
	return bytes.Equal(s.line(), other.line())
}

// line returns the row of s in the section [services].
func (s Service) line() []byte {
	text, _ := json.Marshal(s) // strings, and maps and slices of them, can always be encoded
	return append(text, '\n')
}

// Services returns the declared services, sorted by name.
func (c *Catalog) Services() []Service {
	return slices.SortedFunc(maps.Values(c.services), func(a, b Service) int { return strings.Compare(a.Name, b.Name) })
}

// Service returns the declared service with this name. If there is none, the result is empty and has version 0.
func (c *Catalog) Service(name string) Service {
	s := c.services[name]
	s.Name = name
	return s
}

// WithService returns a copy of c in which s replaces the declared service of the same name, and increments
// that service's version. An empty s removes the service. If s is invalid, the error is a *ServiceError.
func (c *Catalog) WithService(s Service) (*Catalog, error) {
	services := maps.Clone(c.services)
	s.Version = services[s.Name].Version + 1
	services[s.Name] = s
	if s.IsEmpty() {
		delete(services, s.Name)
	}

	declared := sectionOf(services)
	tooMuch := func(limit int, what string) error {
		return &ServiceError{s.Name, fmt.Sprintf("all services together can have at most %d %s; remove some", limit, what)}
	}
	if len(declared) > maxDeclaredBytes {
		return nil, tooMuch(maxDeclaredBytes, "bytes of declarations")
	}

	shipped, _, _ := bytes.Cut(c.source, []byte("\n["+servicesSection+"]\n"))
	next, err := Parse(slices.Concat(shipped, declared))
	if err != nil {
		return nil, err
	}

	roles := 0
	for _, declared := range services {
		roles += len(declared.Roles)
	}
	switch size := len(next.base.names); {
	case roles > maxDeclaredRoles:
		return nil, tooMuch(maxDeclaredRoles, "roles")
	case len(next.declaredPermissions()) > maxDeclaredPermissions:
		return nil, tooMuch(maxDeclaredPermissions, "permissions")
	case size > maxBase/2 && size > len(c.base.names):
		return nil, tooMuch(maxBase/2, "bytes of schema")
	}
	return next, nil
}

// sectionOf returns the text of the [services] section for the given services. It returns nil if there are no
// services.
func sectionOf(services map[string]Service) []byte {
	if len(services) == 0 {
		return nil
	}
	text := []byte("\n[" + servicesSection + "]\n")
	for _, name := range slices.Sorted(maps.Keys(services)) {
		text = append(text, services[name].line()...)
	}
	return text
}

// isDeclared reports whether a kind, permission or role belongs to a declared service.
func (c *Catalog) isDeclared(id string) bool {
	_, declared := c.services[serviceOf(id)]
	return declared
}

// declaredPermissions returns the indexes of the permissions of all declared services.
func (c *Catalog) declaredPermissions() []int {
	var indexes []int
	for i, p := range c.permissions {
		if c.isDeclared(p) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// serviceOf returns the first word of a kind, permission, role or selector, which names its service.
func serviceOf(id string) string {
	end := strings.IndexAny(id, ".@")
	if end < 0 {
		return id
	}
	return id[:end]
}

// services parses the declared services, and adds their rows to the other sections.
func (p *parser) services() error {
	p.cat.services = map[string]Service{}
	taken := map[string]bool{}
	for _, r := range slices.Concat(p.rows["verbs"], p.rows["kinds"], p.rows["roles"]) {
		taken[serviceOf(r.fields[0])] = true
	}

	for _, r := range p.rows[servicesSection] {
		var s Service
		if err := json.Unmarshal([]byte(r.fields[0]), &s); err != nil {
			return r.errorf("not a service: %v", err)
		}

		service := row{entry: cmp.Or(s.Name, `""`)}
		switch {
		case !validWord(s.Name) || s.Name != strings.ToLower(s.Name) || isReserved(s.Name+"."):
			return service.errorf("this cannot be the name of a service; use a word of lower-case letters, digits and '-'")
		case taken[s.Name]:
			return service.errorf(`the shipped catalog has this name, and cannot be changed; use another name ("pemba iam init --minimal" leaves most names free)`)
		case len(s.Kinds) == 0:
			return service.errorf("a service needs at least one kind")
		case len(s.Roles) > maxServiceRoles:
			return service.errorf("a service can have at most %d roles", maxServiceRoles)
		}

		permissions, err := p.addKinds(s)
		if err != nil {
			return err
		}
		if len(permissions) > maxServicePermissions {
			return service.errorf("a service can have at most %d permissions", maxServicePermissions)
		}
		if err := p.addRoles(s, permissions); err != nil {
			return err
		}
		p.cat.services[s.Name] = s
	}
	return nil
}

// addRow appends a generated row to a section. The row describes a kind or role of a declared service.
func (p *parser) addRow(section string, entry row, fields ...string) {
	entry.fields = fields
	p.rows[section] = append(p.rows[section], entry)
}

// addKinds adds rows for the service's kinds and permissions, and returns the set of permissions.
func (p *parser) addKinds(s Service) (map[string]bool, error) {
	permissions := map[string]bool{}
	for _, id := range slices.Sorted(maps.Keys(s.Kinds)) {
		kind := s.Kinds[id]
		entry := row{entry: cmp.Or(id, s.Name)}
		name, isOwn := strings.CutPrefix(id, s.Name+".")
		if !isOwn || !validWord(name) {
			return nil, entry.errorf("write a kind of this service as %s.NAME, with a name of letters, digits and '-'", s.Name)
		}
		for _, parent := range kind.Parents {
			_, isOwn := s.Kinds[parent]
			if !isOwn && !slices.Contains(containerKinds, parent) {
				return nil, entry.errorf("%.100q cannot be a parent; use a kind of this service, or %s", parent, strings.Join(containerKinds, ", "))
			}
		}

		plural := cmp.Or(kind.Plural, name+"s")
		prefix := s.Name + "." + plural
		p.addRow("kinds", entry, id, prefix, cmp.Or(strings.Join(kind.Parents, " "), folderKind))

		actions := maps.Clone(standardActions)
		maps.Copy(actions, kind.Actions)
		if actions["updateAccessBindings"] != "admin" {
			return nil, entry.errorf("among the primitive roles, only admin grants roles; remove the action updateAccessBindings")
		}
		for _, action := range slices.Sorted(maps.Keys(actions)) {
			tier, known := tierOfRole[actions[action]]
			switch {
			case !validWord(action):
				return nil, entry.errorf("%.100q cannot be an action; use a word of letters, digits and '-'", action)
			case !known:
				return nil, entry.errorf("the action %s has %.100q; use auditor, viewer, editor, admin or none", action, actions[action])
			}
			p.addRow("verbs", entry, s.Name, plural, tier, action)
			permissions[prefix+"."+action] = true
		}
	}
	return permissions, nil
}

// addRoles adds rows for the service's roles, given the set of its permissions.
func (p *parser) addRoles(s Service, permissions map[string]bool) error {
	kinds := strings.Join(containerKinds, " ") + " " + s.Name + ".*"
	for _, id := range slices.Sorted(maps.Keys(s.Roles)) {
		role := s.Roles[id]
		entry := row{entry: cmp.Or(id, s.Name)}
		if !strings.HasPrefix(id, s.Name+".") {
			return entry.errorf("write a role of this service as %s.NAME", s.Name)
		}
		if strings.ContainsFunc(role.Description, unicode.IsControl) {
			return entry.errorf("write the description on one line")
		}
		for _, included := range role.Includes {
			if _, isOwn := s.Roles[included]; !isOwn {
				return entry.errorf("%.100q is not a role of this service; a role can include no others", included)
			}
		}
		for _, permission := range role.Permissions {
			if !permissions[permission] {
				return entry.errorf("%.100q is not a permission of this service; declare its action, or use a custom role to combine services", permission)
			}
		}
		p.addRow("roles", entry, id, orDash(role.Includes), kinds, "-", role.Description)
		p.addRow("grants", entry, id, orDash(role.Permissions))
	}
	return nil
}

// grantToOwners gives organization owners every permission of the declared services. Without it, nobody would
// have the permissions that no primitive role grants. Nobody could hand them out either, because callers must
// have a permission to put it into a custom role or to grant it in strict mode.
func (p *parser) grantToOwners() error {
	owner, exists := p.index[organizationOwner]
	if !exists {
		return nil
	}
	for _, i := range p.cat.declaredPermissions() {
		p.direct[owner].add(i)
	}
	return nil
}
