package catalog

import "strings"

// grants computes the permissions that each role grants directly. They are listed in the [grants] section.
// For a role that is not listed there, they are derived from the role's name.
func (p *parser) grants() error {
	roles := p.cat.roles
	p.direct = make([]bits, len(roles))
	p.excluded = make([]bits, len(roles))

	selectors := 0
	for _, r := range p.rows["grants"] {
		i, known := p.index[r.fields[0]]
		switch {
		case !known:
			return r.errorf("%.100q is not a role in [roles]", r.fields[0])
		case p.direct[i] != nil:
			return r.errorf("the role %s is a duplicate; write its grants in one row", r.fields[0])
		}

		words := r.list(1)
		if r.entry == "" {
			// Rows generated from declared services do not count toward the limit. They contain no patterns
			// and are limited separately.
			selectors += len(words)
		}
		if selectors > maxSelectors {
			return r.errorf("more than %d words of grants; use tiers and \"*\"", maxSelectors)
		}

		roles[i].Known = true
		var err error
		p.direct[i], p.excluded[i], err = p.selectAll(words, r)
		if err != nil {
			return err
		}
	}

	for i, role := range roles {
		if p.direct[i] == nil {
			p.direct[i] = newBits(len(p.verbTable.names))
			p.grantByName(i, role.ID)
		}
	}
	return nil
}

// selectAll evaluates a list of permission selectors from row r. A selector that begins with "-" excludes
// permissions. selectAll returns the permissions that remain after the exclusions, and the excluded
// permissions. The second set is nil if there are no exclusions.
func (p *parser) selectAll(words []string, r row) (granted, excluded bits, err error) {
	granted = newBits(len(p.verbTable.names))
	for _, w := range words {
		if strings.HasPrefix(w, "-") {
			continue
		}
		if !p.verbTable.eachSelected(w, false, granted.add) {
			return nil, nil, r.errorf("%.100q selects no permission; write SERVICE.RESOURCES.ACTION, where \"*\" may stand for the last words, or SERVICE@TIER", w)
		}
	}
	for _, w := range words {
		selector, isExclusion := strings.CutPrefix(w, "-")
		if !isExclusion {
			continue
		}
		if excluded == nil {
			excluded = newBits(len(p.verbTable.names))
		}
		if !p.verbTable.eachSelected(selector, true, excluded.add) {
			return nil, nil, r.errorf("%.100q removes no permission", w)
		}
	}
	for v := range excluded.all() {
		granted.remove(v)
	}
	return granted, excluded, nil
}

// grantByName derives the permissions of the i'th role from its ID. A role named SERVICE.viewer or
// SERVICE.RESOURCES.viewer gets the permissions with that prefix, up to the "read" tier. The suffixes
// auditor, editor and admin work likewise for their tiers. Any other name grants nothing.
func (p *parser) grantByName(i int, id string) {
	dot := strings.LastIndexByte(id, '.')
	if dot < 0 {
		return
	}
	names := map[string]tier{"auditor": audit, "viewer": read, "editor": edit, "admin": admin}
	if t, known := names[id[dot+1:]]; known {
		p.cat.roles[i].Known = p.verbTable.eachUpToTier(id[:dot], t, p.direct[i].add)
	}
}
