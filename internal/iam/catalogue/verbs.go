package catalogue

import (
	"slices"
	"sort"
	"strings"
)

// A tier is the level of trust that an action requires. Each tier includes the earlier tiers. The
// exception is apart, which stands outside this order.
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

func newVerbs(rows []row) (*verbs, error) {
	tierOf := map[string]tier{}
	for _, r := range rows {
		t, known := tiers[r.fields[2]]
		if !known {
			return nil, r.errorf("%.100q is not a tier; the tiers are audit, read, edit, admin, apart", r.fields[2])
		}
		for _, action := range r.list(3) {
			p := r.fields[0] + "." + r.fields[1] + "." + action
			switch _, twice := tierOf[p]; {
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

// under returns the range [from, to) of the permissions that begin with scope, which is "SERVICE" or
// "SERVICE.RESOURCES". An empty scope covers all permissions.
func (v *verbs) under(scope string) (from, to int) {
	if scope == "" {
		return 0, len(v.names)
	}
	from = sort.SearchStrings(v.names, scope+".")
	to = sort.SearchStrings(v.names, scope+"/") // '/' is the byte after '.'
	return from, to
}

// upTo calls f for each permission that begins with scope and is in tier t or a lower tier. It
// reports whether there was such a permission.
func (v *verbs) upTo(scope string, t tier, f func(int)) (found bool) {
	from, to := v.under(scope)
	for i := from; i < to; i++ {
		if v.tiers[i] <= t && v.tiers[i] != apart {
			f(i)
			found = true
		}
	}
	return found
}

// selected calls f for each permission that the selector s matches, and reports whether there was
// any. A selector names a tier, a single permission or a pattern:
//
//	@edit  compute@edit  compute.disks@edit
//	compute.disks.use  compute.*.use  *.*.use  compute.disks.*
//
// A pattern matches permissions of the tier apart only if the selector is an exclusion.
func (v *verbs) selected(s string, isExclusion bool, f func(int)) (found bool) {
	if scope, level, isTier := strings.Cut(s, "@"); isTier {
		t, known := tiers[level]
		return known && t != apart && v.upTo(scope, t, f)
	}
	if !strings.Contains(s, "*") {
		i, found := v.index[s]
		if found {
			f(i)
		}
		return found
	}
	words := strings.Split(s, ".")
	if len(words) != 3 || words[0] == "*" && words[1] != "*" {
		return false
	}
	scope := ""
	for _, w := range words[:2] {
		if w == "*" {
			break
		}
		scope = strings.TrimPrefix(scope+"."+w, ".")
	}
	from, to := v.under(scope)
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
