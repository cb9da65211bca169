package catalogue

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Number is the version number of the built-in catalogue. Increase it whenever a file in the data
// directory changes. Clusters then replace their stored catalogue once all members are upgraded.
const Number = 4

// digestOfFirst is the digest of the built-in catalogue 1, which had no mark.
const digestOfFirst = "d9d82999f4928581cc4ea65f1680012590ab44b2baba7cff5df5e5dce7446ed4"

// markPrefix begins the second line of a built-in catalogue. The line goes on with the catalogue's
// number and the digest of all later lines. In a copy that an operator has edited, the digest no
// longer matches.
const markPrefix = "# shipped "

// ShippedSource returns the source of the built-in catalogue. Callers must not modify it.
func ShippedSource() []byte { return shippedSource() }

var shippedSource = sync.OnceValue(func() []byte { return marked(Number, shippedSections()) })

var shippedSections = sync.OnceValue(func() []byte { return sectionsOf("kinds", "verbs", "roles", "grants", scopesSection, accountsSection) })

// sectionsOf concatenates the embedded data files of the named sections, each under its heading.
func sectionsOf(names ...string) []byte {
	var b bytes.Buffer
	for _, name := range names {
		text, err := data.ReadFile("data/" + name + ".tsv")
		if err != nil {
			panic(err) // only a wrong name can cause this, because the files are embedded
		}
		fmt.Fprintf(&b, "[%s]\n%s", name, text)
	}
	return b.Bytes()
}

// marked prepends the two lines that mark sections as the built-in catalogue with this number.
func marked(number int, sections []byte) []byte {
	return fmt.Appendf(nil, "%s\n%s%d %s\n%s", firstLine, markPrefix, number, digestOf(sections), sections)
}

// numberOf returns the number of a built-in catalogue, and 0 for other sources.
func numberOf(source []byte) int {
	if digestOf(source) == digestOfFirst {
		return 1
	}
	rest, ok := bytes.CutPrefix(source, []byte(firstLine+"\n"+markPrefix))
	if !ok {
		return 0
	}
	mark, sections, _ := bytes.Cut(rest, []byte("\n"))
	number, digest, _ := strings.Cut(string(mark), " ")
	n, err := strconv.Atoi(number)
	if err != nil || n < 1 || digest != digestOf(sections) {
		return 0
	}
	return n
}

// Update returns the source of the built-in catalogue, extended by the given roles and permissions
// of c, which are still in use. Only those that the built-in catalogue lacks are added. An added role
// grants exactly what it grants in c, and no built-in role grants an added permission.
func (c *Catalogue) Update(roles, permissions []string) []byte {
	next := Shipped()
	var added rowsToAdd
	for _, id := range roles {
		r, ok := c.roleOf[id]
		if _, isBuiltIn := next.roleOf[id]; isBuiltIn || !ok {
			continue
		}
		// In a row, "*" stands for all kinds and "-" for no flag.
		kinds := "*"
		flag := "-"
		if r.Kinds != nil {
			known := slices.DeleteFunc(slices.Clone(r.Kinds), func(k string) bool { return next.kindOf[k] == nil })
			kinds = orDash(known)
		}
		if r.Owner {
			flag = "owner"
		}
		added.addRow("roles", id, "-", kinds, flag, r.Description)
		added.addRow("grants", id, strings.Join(r.Permissions, " "))
		permissions = append(permissions, r.Permissions...)
	}
	added.addPermissions(next, permissions)
	return marked(Number, added.insertInto(shippedSections()))
}

// Complete adds the given kinds and permissions to source, unless it already has them. The kinds are
// copied from the built-in catalogue. The added permissions belong to no tier, so no role grants them.
func Complete(source []byte, kinds, permissions []string) ([]byte, error) {
	c, err := Parse(source)
	if err != nil {
		return nil, err
	}
	var added rowsToAdd
	for _, id := range kinds {
		if k, ok := Shipped().kindOf[id]; ok && c.kindOf[id] == nil {
			added.addRow("kinds", id, k.Permissions, orDash(k.Parents))
		}
	}
	added.addPermissions(c, permissions)
	return added.insertInto(source), nil
}

// rowsToAdd collects the text of rows to insert into a source, indexed by the name of the section.
type rowsToAdd map[string]*strings.Builder

// addRow adds a row to a section. Empty fields are written as "-".
func (t *rowsToAdd) addRow(section string, fields ...string) {
	if *t == nil {
		*t = rowsToAdd{}
	}
	if (*t)[section] == nil {
		(*t)[section] = &strings.Builder{}
	}
	for i, f := range fields {
		fields[i] = orDash(strings.Fields(f))
	}
	fmt.Fprintln((*t)[section], strings.Join(fields, "\t"))
}

// addPermissions adds a row for each of the permissions that c lacks. They belong to no tier.
func (t *rowsToAdd) addPermissions(c *Catalogue, all []string) {
	slices.Sort(all)
	for _, p := range slices.Compact(all) {
		if parts := strings.Split(p, "."); len(parts) == 3 && !c.HasPermission(p) {
			t.addRow("verbs", parts[0], parts[1], "apart", parts[2])
		}
	}
}

// insertInto returns source with the collected rows inserted at the start of their sections.
func (t rowsToAdd) insertInto(source []byte) []byte {
	if len(t) == 0 {
		return source
	}
	var out bytes.Buffer
	for line := range bytes.Lines(source) {
		out.Write(line)
		if name, ok := strings.CutPrefix(strings.TrimRight(string(line), "\r\n"), "["); ok {
			if rows := t[strings.TrimSuffix(name, "]")]; rows != nil {
				out.WriteString(rows.String())
			}
		}
	}
	return out.Bytes()
}

// orDash formats words as a field of a row, in which "-" stands for the empty list.
func orDash(words []string) string {
	if len(words) == 0 {
		return "-"
	}
	return strings.Join(words, " ")
}
