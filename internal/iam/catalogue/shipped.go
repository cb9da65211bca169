package catalogue

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Number is the number of the built-in catalogue. Increase it with every change of a file
// in data: then clusters replace the stored catalogue once all members are upgraded.
const Number = 4

// digestOfFirst is the digest of the built-in catalogue 1, which had no mark.
const digestOfFirst = "d9d82999f4928581cc4ea65f1680012590ab44b2baba7cff5df5e5dce7446ed4"

// markPrefix begins the second line of a built-in catalogue: its number, and the digest of
// everything after this line. An edited copy keeps the line, but has another digest.
const markPrefix = "# shipped "

// ShippedSource returns the source of the built-in catalogue. Callers must not modify it.
func ShippedSource() []byte { return shippedSource() }

var shippedSource = sync.OnceValue(func() []byte { return marked(Number, shippedSections()) })

var shippedSections = sync.OnceValue(func() []byte { return sectionsOf("kinds", "verbs", "roles", "grants", scopesSection, accountsSection) })

func sectionsOf(names ...string) []byte {
	var b bytes.Buffer
	for _, name := range names {
		text, err := data.ReadFile("data/" + name + ".tsv")
		if err != nil {
			panic(err) // embedded
		}
		fmt.Fprintf(&b, "[%s]\n%s", name, text)
	}
	return b.Bytes()
}

// marked returns a source that numberOf recognizes.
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

// Update returns the source of the built-in catalogue with roles and permissions of c that
// are still in use. Those that the built-in catalogue lacks are added: a role grants exactly
// what it grants in c, and no other role gets an added permission.
func (c *Catalogue) Update(roles, permissions []string) []byte {
	next := Shipped()
	var add rowsToAdd
	for _, id := range roles {
		r, ok := c.roleOf[id]
		if _, has := next.roleOf[id]; has || !ok {
			continue
		}
		kinds, flag := "*", "-"
		if r.Kinds != nil {
			known := slices.DeleteFunc(slices.Clone(r.Kinds), func(k string) bool { _, ok := next.kindOf[k]; return !ok })
			kinds = orDash(known)
		}
		if r.Owner {
			flag = "owner"
		}
		add.row("roles", id, "-", kinds, flag, r.Description)
		add.row("grants", id, strings.Join(r.Permissions, " "))
		permissions = append(permissions, r.Permissions...)
	}
	add.permissions(next, permissions)
	return marked(Number, add.to(shippedSections()))
}

// Complete returns a source with the kinds and permissions of the built-in catalogue that
// it lacks. Roles get none of these permissions.
func Complete(source []byte, kinds, permissions []string) ([]byte, error) {
	c, err := Parse(source)
	if err != nil {
		return nil, err
	}
	var add rowsToAdd
	for _, id := range kinds {
		if k, ok := Shipped().kindOf[id]; ok && c.kindOf[id] == nil {
			add.row("kinds", id, k.Permissions, orDash(k.Parents))
		}
	}
	add.permissions(c, permissions)
	return add.to(source), nil
}

// rowsToAdd are the texts of further rows, by section.
type rowsToAdd map[string]*strings.Builder

func (s *rowsToAdd) row(section string, fields ...string) {
	if *s == nil {
		*s = rowsToAdd{}
	}
	if (*s)[section] == nil {
		(*s)[section] = &strings.Builder{}
	}
	for i, f := range fields {
		fields[i] = orDash(strings.Fields(f))
	}
	fmt.Fprintln((*s)[section], strings.Join(fields, "\t"))
}

// permissions adds those that c lacks, in no tier.
func (s *rowsToAdd) permissions(c *Catalogue, all []string) {
	slices.Sort(all)
	for _, p := range slices.Compact(all) {
		if parts := strings.Split(p, "."); len(parts) == 3 && !c.HasPermission(p) {
			s.row("verbs", parts[0], parts[1], "apart", parts[2])
		}
	}
}

// to returns source with the rows at the beginning of their sections.
func (s rowsToAdd) to(source []byte) []byte {
	if len(s) == 0 {
		return source
	}
	var out bytes.Buffer
	for line := range bytes.Lines(source) {
		out.Write(line)
		if name, ok := strings.CutPrefix(strings.TrimRight(string(line), "\r\n"), "["); ok {
			if rows := s[strings.TrimSuffix(name, "]")]; rows != nil {
				out.WriteString(rows.String())
			}
		}
	}
	return out.Bytes()
}

func orDash(words []string) string {
	if len(words) == 0 {
		return "-"
	}
	return strings.Join(words, " ")
}
