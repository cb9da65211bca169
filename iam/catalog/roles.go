package catalog

import (
	"slices"
	"strings"
)

// roles parses the roles without their grants.
func (p *parser) roles() error {
	rows := p.rows["roles"]
	if len(rows) > maxRoles {
		return rows[maxRoles].errorf("more than %d roles", maxRoles)
	}
	c := p.cat
	c.roleOf = make(map[string]*Role, len(rows))
	rows = slices.Clone(rows)
	slices.SortStableFunc(rows, func(a, b row) int { return strings.Compare(a.fields[0], b.fields[0]) })
	p.index = make(map[string]int, len(rows))
	for i, r := range rows {
		role, err := p.role(r)
		if err != nil {
			return err
		}
		p.index[role.ID] = i
		c.roles = append(c.roles, role)
		c.roleOf[role.ID] = role
		p.rowOf = append(p.rowOf, r)
	}
	return nil
}

// role parses one row of the section [roles]. Its fields are the ID, the included roles, the kinds,
// a flag and the description.
func (p *parser) role(r row) (*Role, error) {
	role := &Role{ID: r.fields[0], Includes: r.list(1), Owner: r.fields[3] == "owner", Description: r.fields[4]}
	switch {
	case !ValidRoleID(role.ID):
		return nil, r.errorf("%.100q is not a role ID; use words with dots between, at most %d bytes, of letters, digits and '-', that do not "+
			"begin with %q, %q or %q", role.ID, MaxRoleID, rolePrefix, classPrefix, CustomRolePrefix)
	case p.cat.roleOf[role.ID] != nil:
		return nil, r.errorf("duplicate role %s", role.ID)
	case p.cat.HasPermission(role.ID):
		return nil, r.errorf("%s is a permission; call the role something else", role.ID)
	case len(role.Includes) > maxIncludes:
		return nil, r.errorf("the role %s includes more than %d roles", role.ID, maxIncludes)
	case r.fields[3] != "owner" && r.fields[3] != "-":
		return nil, r.errorf(`%.100q is not a flag; use "owner" or "-"`, r.fields[3])
	case len(role.Description) > maxDescription:
		return nil, r.errorf("the description of %s is longer than %d bytes", role.ID, maxDescription)
	}
	return role, p.setKinds(role, r)
}

// setKinds sets the kinds of resources on which role can be granted.
func (p *parser) setKinds(role *Role, r row) error {
	words := r.list(2)
	if len(words) == 1 && words[0] == "*" {
		return nil
	}

	role.Kinds = []string{}
	for _, w := range words {
		service, isWildcard := strings.CutSuffix(w, ".*")
		switch {
		case p.cat.kindOf[w] != nil:
			role.Kinds = append(role.Kinds, w)
			continue
		case !isWildcard:
			return r.errorf(`%.100q is not a kind; use kinds of [kinds], SERVICE.* or "*"`, w)
		}

		oldCount := len(role.Kinds)
		for _, k := range p.cat.kinds {
			if strings.HasPrefix(k.ID, service+".") {
				role.Kinds = append(role.Kinds, k.ID)
			}
		}
		if oldCount == len(role.Kinds) {
			return r.errorf("%.100q matches no kind", w)
		}
		// Duplicates are removed only at the end, so bound the memory that repeated wildcards take.
		if len(role.Kinds) > 2*maxKinds {
			return r.errorf("the kinds of %s are named too often", role.ID)
		}
	}

	slices.Sort(role.Kinds)
	role.Kinds = slices.Clip(slices.Compact(role.Kinds))
	return nil
}

// inclusions adds to each role the permissions of its included roles, and computes Role.holders.
func (p *parser) inclusions() error {
	roles := p.cat.roles
	order, err := p.inclusionOrder()
	if err != nil {
		return err
	}

	all := make([]bits, len(roles))
	granted := 0
	// The order guarantees that included roles are processed first.
	for _, i := range order {
		all[i] = slices.Clone(p.direct[i])
		for _, id := range roles[i].Includes {
			all[i].addAll(all[p.index[id]])
		}
		roles[i].Known = roles[i].Known || all[i].len() > 0

		for v := range p.excluded[i].all() {
			if all[i].has(v) {
				return p.rowOf[i].errorf("%s must not have %s, which a role that it includes brings back", roles[i].ID, p.verbTable.names[v])
			}
		}
		granted += all[i].len()
		if granted > maxGranted {
			return p.rowOf[i].errorf("the roles grant more than %d permissions taken together", maxGranted)
		}

		roles[i].Permissions = make([]string, 0, all[i].len())
		for v := range all[i].all() {
			roles[i].Permissions = append(roles[i].Permissions, p.verbTable.names[v])
		}
	}

	for _, r := range roles {
		r.holders = newBits(len(roles))
	}
	// Compute holders in reverse order, because they propagate from each role to the roles that it includes.
	for k := len(order) - 1; k >= 0; k-- {
		i := order[k]
		roles[i].holders.add(i)
		for _, id := range roles[i].Includes {
			roles[p.index[id]].holders.addAll(roles[i].holders)
		}
	}
	return nil
}

// inclusionOrder returns the role indexes in topological order, with included roles first. A cycle is an
// error.
func (p *parser) inclusionOrder() ([]int, error) {
	roles := p.cat.roles
	order := make([]int, 0, len(roles))
	const (
		unvisited = iota
		visiting
		visited
	)
	state := make([]uint8, len(roles))

	var visit func(i int) error
	// The depth of the recursion is at most the number of roles.
	visit = func(i int) error {
		state[i] = visiting
		for _, id := range roles[i].Includes {
			j, known := p.index[id]
			switch {
			case !known:
				return p.rowOf[i].errorf("%s includes %.100q, which is not a role", roles[i].ID, id)
			case state[j] == visiting:
				return p.rowOf[i].errorf("%s includes %s, which includes it in turn; remove one of the inclusions", roles[i].ID, id)
			case state[j] == unvisited:
				if err := visit(j); err != nil {
					return err
				}
			}
		}
		state[i] = visited
		order = append(order, i)
		return nil
	}

	for i := range roles {
		if state[i] == unvisited {
			if err := visit(i); err != nil {
				return nil, err
			}
		}
	}
	return order, nil
}
