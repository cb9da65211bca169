package catalogue

import (
	"slices"
	"strings"
)

// Diff describes how next differs from c in its kinds, permissions, roles, grants and scopes. Each
// line begins with "- " for a removal or "+ " for an addition. It returns nil if nothing differs.
func (c *Catalogue) Diff(next *Catalogue) []string {
	before, after := c.lines(), next.lines()
	var out []string
	for _, line := range before {
		if _, found := slices.BinarySearch(after, line); !found {
			out = append(out, "- "+line)
		}
	}
	for _, line := range after {
		if _, found := slices.BinarySearch(before, line); !found {
			out = append(out, "+ "+line)
		}
	}
	// Sort without the signs, so that related removals and additions are adjacent.
	slices.SortStableFunc(out, func(a, b string) int { return strings.Compare(a[2:], b[2:]) })
	return out
}

// lines describes c as a sorted list of facts. There is a line for each kind, permission, role and
// scope, and for each permission of a role or scope.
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
		kinds := "any resource"
		if r.Kinds != nil {
			kinds = strings.Join(r.Kinds, " ")
		}
		out = append(out, "role "+r.ID+" on "+kinds)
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
