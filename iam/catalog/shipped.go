package catalog

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Number is the version number of the shipped catalog. Increase it whenever a file in the data
// directory changes. Clusters then replace their stored catalog once all members are upgraded.
const Number = 4

// shippedSection is the name of the optional [shipped] section. Its only row holds the version number and
// Edition of the built-in catalog that the source was derived from.
const shippedSection = "shipped"

// An Edition selects which built-in services a catalog contains.
type Edition string

const (
	// Full has all shipped services.
	Full Edition = "full"
	// Minimal has only the primitive roles and the services that the IAM itself needs.
	Minimal Edition = "minimal"
)

// minimalServices lists the services and primitive roles in the Minimal edition. Package iam must not depend
// on any other service, because operators may declare their own service under any other name.
var minimalServices = []string{
	"auditor", "viewer", "editor", "admin", "iam", "resource-manager", "organization-manager", "quota-manager", "audit-trails",
}

// listFields holds, for each section, the indexes of the fields that list kinds, roles or selectors.
var listFields = map[string][]int{"kinds": {2}, "roles": {1, 2}, "grants": {1}, scopesSection: {2}}

// ShippedSource returns the source of the full shipped catalog. Callers must not modify it.
func ShippedSource() []byte { return shippedSource() }

var shippedSource = sync.OnceValue(func() []byte { return Full.Source() })

// Source returns the source of this edition of the shipped catalog.
func (e Edition) Source() []byte { return e.sourceWithout(nil) }

// sourceWithout returns the source text of the edition, minus any built-in service that has the same name as
// a declared service. It also removes all references to the omitted services. Otherwise those references
// would resolve to the declared service, and built-in roles and scopes would gain its permissions.
func (e Edition) sourceWithout(declared map[string]Service) []byte {
	isLeftOut := func(word string) bool {
		service := serviceOf(strings.TrimPrefix(word, "-"))
		_, isDeclared := declared[service]
		return isDeclared || (e == Minimal && validWord(service) && !slices.Contains(minimalServices, service))
	}
	source := fmt.Appendf(nil, "%s\n[%s]\n%d\t%s\n", firstLine, shippedSection, Number, e)
	for _, section := range []string{"kinds", "verbs", "roles", "grants", scopesSection, accountsSection} {
		text, err := data.ReadFile("data/" + section + ".tsv")
		if err != nil {
			panic(err) // only a wrong name can cause this, because the files are embedded
		}
		source = fmt.Appendf(source, "[%s]\n", section)
		for line := range strings.Lines(string(text)) {
			source = append(source, lineWithout(section, line, isLeftOut)...)
		}
	}
	return source
}

// lineWithout filters one line of a section, removing each name for which isLeftOut returns true. It returns
// "" if the whole line should be dropped. That happens if the line declares a removed name, or declares a
// scope that becomes empty.
func lineWithout(section, line string, isLeftOut func(string) bool) string {
	if line == "\n" || line[0] == '#' {
		return line
	}
	r := row{fields: strings.Split(strings.TrimSuffix(line, "\n"), "\t")}
	for _, i := range listFields[section] {
		r.fields[i] = orDash(slices.DeleteFunc(r.list(i), isLeftOut))
	}
	isKept := !isLeftOut(r.fields[0])
	if section == scopesSection {
		isKept = r.list(2) != nil
	}
	if !isKept {
		return ""
	}
	return strings.Join(r.fields, "\t") + "\n"
}

// shipped parses the number and the edition.
func (p *parser) shipped() error {
	p.cat.edition = Full
	for _, r := range p.rows[shippedSection] {
		number, err := strconv.Atoi(r.fields[0])
		edition := Edition(r.fields[1])
		if err != nil || (edition != Full && edition != Minimal) {
			return r.errorf("expected a number, and %q or %q", Full, Minimal)
		}
		p.cat.number = number
		p.cat.edition = edition
	}
	return nil
}

// InUse lists the parts of a catalog that stored data depends on: kinds that have resources, roles that are
// granted, and permissions that are in custom roles.
type InUse struct {
	Kinds, Roles, Permissions []string
}

// Update upgrades c to the catalog that is built into this binary, and returns the result. It keeps c's
// edition and declared services. If a built-in service has the same name as a declared service, the built-in
// service is omitted.
//
// If a kind, role or permission is still in use but is no longer built in, Update copies it from c. A copied
// role keeps its permissions, except for permissions of declared services. Built-in roles grant a copied
// permission only if it is a standard action of a copied kind.
func (c *Catalog) Update(used InUse) (*Catalog, error) {
	source := c.edition.sourceWithout(c.services)
	next, err := Parse(source)
	if err != nil {
		return nil, err
	}

	keep := func(section string, fields ...string) {
		heading := "\n[" + section + "]\n"
		source = bytes.Replace(source, []byte(heading), []byte(heading+strings.Join(fields, "\t")+"\n"), 1)
	}
	isGone := func(kind string) bool {
		return c.isDeclared(kind) || (next.kindOf[kind] == nil && !slices.Contains(used.Kinds, kind))
	}

	// tierOf collects the permissions that may have to be copied, with the tier that each copy gets.
	tierOf := map[string]string{}
	for _, p := range used.Permissions {
		tierOf[p] = "apart"
	}

	for _, id := range used.Roles {
		r := c.roleOf[id]
		if r == nil || next.roleOf[id] != nil || c.isDeclared(id) {
			continue
		}

		// In a row, "*" stands for all kinds and "-" for no flag.
		kinds := "*"
		flag := "-"
		if r.Kinds != nil {
			kinds = orDash(slices.DeleteFunc(slices.Clone(r.Kinds), isGone))
		}
		if r.Owner {
			flag = "owner"
		}

		permissions := slices.DeleteFunc(slices.Clone(r.Permissions), c.isDeclared)
		keep("roles", id, "-", kinds, flag, r.Description)
		keep("grants", id, orDash(permissions))
		for _, p := range permissions {
			tierOf[p] = "apart"
		}
	}

	for _, id := range used.Kinds {
		k := c.kindOf[id]
		if k == nil || next.kindOf[id] != nil || c.isDeclared(id) {
			continue
		}
		keep("kinds", id, k.Permissions, orDash(slices.DeleteFunc(slices.Clone(k.Parents), isGone)))
		for action, role := range standardActions {
			tierOf[k.Permissions+"."+action] = tierOfRole[role]
		}
	}

	for _, p := range slices.Sorted(maps.Keys(tierOf)) {
		if c.HasPermission(p) && !next.HasPermission(p) && !c.isDeclared(p) {
			words := strings.Split(p, ".")
			keep("verbs", words[0], words[1], tierOf[p], words[2])
		}
	}
	return Parse(slices.Concat(source, sectionOf(c.services)))
}

// orDash formats words as a field of a row, in which "-" stands for the empty list.
func orDash(words []string) string {
	if len(words) == 0 {
		return "-"
	}
	return strings.Join(words, " ")
}
