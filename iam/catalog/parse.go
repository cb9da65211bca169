package catalog

import (
	"fmt"
	"maps"
	"slices"
	"unicode/utf8"
)

// These limits bound the cost of parsing a source. They allow for a catalog ten times the size of
// the built-in one.
const (
	maxSource      = 4 << 20 // bytes
	maxRoles       = 4_000
	maxKinds       = 4_000
	maxPermissions = 20_000
	maxIncludes    = 100       // direct inclusions per role
	maxSelectors   = 10_000    // selectors in the whole [grants] or [scopes] section
	maxDescription = 1_000     // bytes
	maxGranted     = 2_000_000 // sum of the permissions of all roles
	maxBase        = 6 << 20   // bytes of schema text for the classes (see base)
	maxScopes      = 1_000
	maxScopeID     = 256 // bytes
)

// Parse parses the text of a catalog. The text begins with the line "catalogue 1". The sections
// [kinds], [verbs], [roles] and [grants], and optionally [scopes], [accounts] and [shipped], follow in any
// order, and [services] may come last. The comments in ShippedSource describe the rows of each section.
// Errors name the line and say how to fix it. The caller must not change source afterwards.
func Parse(source []byte) (*Catalog, error) {
	if len(source) > maxSource {
		return nil, fmt.Errorf("catalog: %d bytes, the limit is %d", len(source), maxSource)
	}
	if !utf8.Valid(source) {
		return nil, fmt.Errorf("catalog: the text is not UTF-8")
	}
	rows, err := splitSections(source)
	if err != nil {
		return nil, err
	}
	p := parser{rows: rows, cat: &Catalog{source: source}}
	for _, step := range []func() error{p.shipped, p.services, p.verbs, p.kinds, p.accounts, p.roles, p.grants, p.grantToOwners, p.inclusions, p.scopes} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	p.cat.base, err = newBase(p.cat)
	if err != nil {
		return nil, err
	}
	p.cat.findOwnersOnly()
	return p.cat, nil
}

// A parser builds a catalog from the rows of its source text, one section at a time.
type parser struct {
	rows      map[string][]row
	cat       *Catalog
	verbTable *verbs

	// index maps a role's ID to its index in cat.roles. The slices below use the same indexes.
	index map[string]int
	// rowOf holds the row that declares each role.
	rowOf []row
	// direct holds the permissions that each role grants without its included roles.
	direct []bits
	// excluded holds the permissions that each role must not have. An entry may be nil.
	excluded []bits
}

// verbs parses the permissions.
func (p *parser) verbs() error {
	table, err := newVerbs(p.rows["verbs"])
	if err != nil {
		return err
	}
	p.verbTable = table
	p.cat.permissions = table.names
	p.cat.indexOf = table.index
	return nil
}

// requiredActions lists the actions that every kind has.
var requiredActions = slices.Sorted(maps.Keys(standardActions))

// kinds parses the kinds of resources. The permissions must have been parsed already.
func (p *parser) kinds() error {
	rows := p.rows["kinds"]
	if len(rows) > maxKinds {
		return rows[maxKinds].errorf("more than %d kinds", maxKinds)
	}

	c := p.cat
	c.kindOf = make(map[string]*Kind, len(rows))
	for _, r := range rows {
		k := &Kind{ID: r.fields[0], Permissions: r.fields[1], Parents: r.list(2), Account: OptionalAccount}
		switch {
		case !validKind(k.ID):
			return r.errorf("%.100q is not a kind; use SERVICE.RESOURCE", k.ID)
		case c.kindOf[k.ID] != nil:
			return r.errorf("duplicate kind %s", k.ID)
		}
		for _, a := range requiredActions {
			if !c.HasPermission(k.Permissions + "." + a) {
				return r.errorf("the kind %s needs the permission %.100s.%s; add it to [verbs]", k.ID, k.Permissions, a)
			}
		}
		c.kindOf[k.ID] = k
	}

	// Check the parents in a second pass, because a kind may come before its parent.
	for _, r := range rows {
		for _, parent := range r.list(2) {
			if c.kindOf[parent] == nil {
				return r.errorf("%.100q, the parent of %s, is not a kind", parent, r.fields[0])
			}
		}
	}

	for _, id := range slices.Sorted(maps.Keys(c.kindOf)) {
		c.kinds = append(c.kinds, c.kindOf[id])
	}
	return nil
}
