package catalogue

import (
	"fmt"
	"maps"
	"slices"
	"unicode/utf8"
)

// Limits of a source. They allow ten times the shipped catalogue and bound the cost
// of parsing.
const (
	maxSource      = 4 << 20 // bytes
	maxRoles       = 4_000
	maxKinds       = 4_000
	maxPermissions = 20_000
	maxIncludes    = 100       // direct inclusions per role
	maxSelectors   = 10_000    // in all grants
	maxDescription = 1_000     // bytes
	maxGranted     = 2_000_000 // sum of the permissions of all roles
	maxBase        = 6 << 20   // bytes of the schema without custom roles
	maxScopes      = 1_000
	maxScopeID     = 256 // bytes
)

// Parse parses a source: the line "catalogue 1", then the sections [kinds], [verbs],
// [roles], [grants] and, optionally, [scopes] and [accounts] in any order. The comments in the shipped sections describe
// their rows (see ShippedSource). Errors name the line and say what to do.
func Parse(source []byte) (*Catalogue, error) {
	if len(source) > maxSource {
		return nil, fmt.Errorf("catalogue: %d bytes, the limit is %d", len(source), maxSource)
	}
	if !utf8.Valid(source) {
		return nil, fmt.Errorf("catalogue: the text is not UTF-8")
	}
	rows, err := cut(source)
	if err != nil {
		return nil, err
	}
	p := parser{rows: rows, cat: &Catalogue{number: numberOf(source)}}
	for _, step := range []func() error{p.verbs, p.kinds, p.accounts, p.roles, p.grants, p.inclusions, p.scopes} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if p.cat.base, err = newBase(p.cat); err != nil {
		return nil, err
	}
	p.cat.findOwnersOnly()
	return p.cat, nil
}

// A parser turns rows into a catalogue, one section after the other.
type parser struct {
	rows  map[string][]row
	cat   *Catalogue
	verb  *verbs
	index map[string]int // role -> index in cat.roles
	line  []int          // of each role
	own   []bits         // permissions that each role grants itself
	not   []bits         // permissions that each role must not have, nil = none
}

// verbs parses the permissions.
func (p *parser) verbs() error {
	var err error
	if p.verb, err = newVerbs(p.rows["verbs"]); err != nil {
		return err
	}
	p.cat.permissions, p.cat.indexOf = p.verb.names, p.verb.index
	return nil
}

// everyKind lists the actions that every kind has.
var everyKind = []string{"get", "list", "listOperations", "create", "update", "delete", "use", "listAccessBindings", "updateAccessBindings"}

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
		for _, a := range everyKind {
			if !c.HasPermission(k.Permissions + "." + a) {
				return r.errorf("the kind %s needs the permission %.100s.%s; add it to [verbs]", k.ID, k.Permissions, a)
			}
		}
		c.kindOf[k.ID] = k
	}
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
