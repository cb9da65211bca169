package catalog

import (
	"slices"
	"sort"
	"strings"
)

// A tier is the level of trust that a permission requires. Each tier includes the lower tiers, so "edit" also
// covers "read" and "audit". The special tier "apart" is outside this order.
type tier uint8

const (
	audit tier = iota // read configuration and metadata
	read              // read data
	edit              // create, change, delete and use resources
	admin             // manage access
	apart             // granted only to roles that name the permission explicitly
)

var tiers = map[string]tier{"audit": audit, "read": read, "edit": edit, "admin": admin, "apart": apart}

// verbs is the table of all permissions. Permissions are identified by their index
// in names.
type verbs struct {
	// names is sorted, so the permissions of a service or resource are adjacent.
	names    []string
	tiers    []tier
	index    map[string]int
	byAction map[string][]int
}

// newVerbs builds the table from the rows of the section [verbs]. The fields of a row are the service,
// the resources, the tier and a list of actions.
func newVerbs(rows []row) (*verbs, error) {
	tierOf := map[string]tier{}
	for _, r := range rows {
		t, known := tiers[r.fields[2]]
		if !known {
			return nil, r.errorf("%.100q is not a tier; the tiers are audit, read, edit, admin, apart", r.fields[2])
		}

		for _, action := range r.list(3) {
			p := r.fields[0] + "." + r.fields[1] + "." + action
			_, twice := tierOf[p]
			switch {
			case !validPermission(p):
				return nil, r.errorf("%.100q is not a permission; use SERVICE.RESOURCES.ACTION, at most %d bytes, words of letters, digits and '-'", p, MaxName)
			case twice:
				return nil, r.errorf("duplicate permission %s", p)
			case len(tierOf) == maxPermissions:
				return nil, r.errorf("more than %d permissions", maxPermissions)
			}
			tierOf[p] = t
		}
	}

	v := &verbs{index: make(map[string]int, len(tierOf)), byAction: map[string][]int{}}
	for p := range tierOf {
		v.names = append(v.names, p)
	}
	slices.Sort(v.names)

	for i, p := range v.names {
		v.index[p] = i
		v.tiers = append(v.tiers, tierOf[p])
		action := p[strings.LastIndexByte(p, '.')+1:]
		v.byAction[action] = append(v.byAction[action], i)
	}
	return v, nil
}

// rangeOf returns the range [from, to) of the permissions that begin with scope, which is "SERVICE" or
// "SERVICE.RESOURCES". An empty scope covers all permissions.
func (v *verbs) rangeOf(scope string) (from, to int) {
	if scope == "" {
		return 0, len(v.names)
	}
	from = sort.SearchStrings(v.names, scope+".")
	to = sort.SearchStrings(v.names, scope+"/") // '/' is the byte after '.'
	return from, to
}

// eachUpToTier calls f for each permission that begins with scope and is in tier t or lower. It reports
// whether any permission matched.
func (v *verbs) eachUpToTier(scope string, t tier, f func(int)) (found bool) {
	from, to := v.rangeOf(scope)
	for i := from; i < to; i++ {
		if v.tiers[i] <= t && v.tiers[i] != apart {
			f(i)
			found = true
		}
	}
	return found
}

// eachSelected calls f for each permission that a selector matches, and reports whether there was
// any. A selector names a tier, a single permission or a pattern:
//
//	@edit  compute@edit  compute.disks@edit
//	compute.disks.use  compute.*.use  *.*.use  compute.disks.*
//
// A pattern matches permissions of the tier apart only if the selector is an exclusion.
func (v *verbs) eachSelected(selector string, isExclusion bool, f func(int)) (found bool) {
	if scope, level, isTier := strings.Cut(selector, "@"); isTier {
		t, known := tiers[level]
		return known && t != apart && v.eachUpToTier(scope, t, f)
	}

	if !strings.Contains(selector, "*") {
		i, found := v.index[selector]
		if found {
			f(i)
		}
		return found
	}

	// The selector is a pattern. Its words before the first "*" select a range of permissions.
	words := strings.Split(selector, ".")
	if len(words) != 3 || (words[0] == "*" && words[1] != "*") {
		return false
	}
	scope := ""
	for _, w := range words[:2] {
		if w == "*" {
			break
		}
		scope = strings.TrimPrefix(scope+"."+w, ".")
	}
	from, to := v.rangeOf(scope)

	take := func(i int) {
		if isExclusion || v.tiers[i] != apart {
			f(i)
			found = true
		}
	}

	if words[2] == "*" {
		for i := from; i < to; i++ {
			take(i)
		}
		return found
	}
	for _, i := range v.byAction[words[2]] {
		if from <= i && i < to {
			take(i)
		}
	}
	return found
}
