package catalogue

import (
	"slices"
	"strings"
)

// Diff returns what next removes ("- ...") and adds ("+ ..."): kinds, permissions, roles, what
// roles grant, and scopes. Equal catalogues have no differences.
func (c *Catalogue) Diff(next *Catalogue) []string {
	was, is := c.lines(), next.lines()
	var out []string
	for _, f := range was {
		if _, kept := slices.BinarySearch(is, f); !kept {
			out = append(out, "- "+f)
		}
	}
	for _, f := range is {
		if _, known := slices.BinarySearch(was, f); !known {
			out = append(out, "+ "+f)
		}
	}
	slices.SortStableFunc(out, func(a, b string) int { return strings.Compare(a[2:], b[2:]) })
	return out
}

// lines returns one sorted line for each kind, permission, role, scope, and permission of a role
// or scope.
func (c *Catalogue) lines() []string {
	var out []string
	for _, k := range c.kinds {
		out = append(out, "kind "+k.ID+" in "+orDash(k.Parents))
		if k.Account != OptionalAccount || k.NodeAccount != NoAccount {
			out = append(out, "kind "+k.ID+" has "+k.Account.String()+" account and "+k.NodeAccount.String()+" account of its nodes")
		}
	}
	for _, p := range c.permissions {
		out = append(out, "permission "+p)
	}
	for _, r := range c.roles {
		on := "any resource"
		if r.Kinds != nil {
			on = strings.Join(r.Kinds, " ")
		}
		out = append(out, "role "+r.ID+" on "+on)
		for _, p := range r.Permissions {
			out = append(out, "role "+r.ID+" grants "+p)
		}
	}
	for _, scope := range c.scopes {
		kind := "scope "
		if scope.Default {
			kind = "default scope "
		}
		out = append(out, kind+scope.ID)
		for i := range scope.permissions.all() {
			out = append(out, "scope "+scope.ID+" has "+c.permissions[i])
		}
	}
	slices.Sort(out)
	return out
}
