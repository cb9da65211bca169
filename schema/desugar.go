package schema

import (
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// Desugar rewrites the text of a valid schema without pemba's language extensions, so that SpiceDB can read
// it. It replaces each chain of arrows with named helper permissions, and gives each private permission a
// public name. All other permissions keep their names and their meaning.
//
// If there is nothing to change, Desugar returns source. It fails only if [Parse] does.
func Desugar(source string) (string, error) {
	parsed, err := Parse(source)
	if err != nil {
		return "", err
	}
	s := Lower(parsed)
	rn := &renamer{schema: s, names: map[string]string{}, isTaken: map[string]bool{}}
	// Reserve every name in the text, including arrow targets that no type declares. Reusing such a name
	// would activate an arrow that has no effect today.
	eachName(s, func(name *string) { rn.isTaken[*name] = true })
	eachName(s, rn.rename)
	if len(rn.names) == 0 && !s.uses(flagChains) {
		return source, nil
	}
	s.removeUse(flagChains)
	return Print(s), nil
}

// eachName calls the visit function for every occurrence of a relation or permission name in s.
func eachName(s *Schema, visit func(name *string)) {
	definitions := slices.Clone(s.Definitions)
	for _, p := range s.Partials {
		definitions = append(definitions, (*Definition)(p))
	}
	for _, d := range definitions {
		for _, m := range d.sourceMembers() {
			if m.Relation != nil {
				m.Relation.eachName(visit)
			}
		}
	}
}

func (r *Relation) eachName(visit func(name *string)) {
	visit(&r.Name)
	for i := range r.Types {
		visit(&r.Types[i].Relation)
	}
	for _, e := range operands(r.Rewrite) {
		switch e := e.(type) {
		case *Ref:
			visit(&e.Name)
		case *Arrow:
			visit(&e.Tupleset)
			visit(&e.Target)
		}
	}
}

// A renamer gives ordinary names to helper permissions and private permissions. A name gets the same
// replacement in every type, because one arrow can lead to several types.
type renamer struct {
	schema *Schema
	// names maps the old names to the new ones.
	names   map[string]string
	isTaken map[string]bool
}

func (rn *renamer) rename(name *string) {
	isHelper := strings.Contains(*name, "->")
	if !isHelper && !rn.schema.isPrivateName(*name) {
		return
	}
	if rn.names[*name] == "" {
		rn.names[*name] = rn.unused(*name, isHelper)
	}
	*name = rn.names[*name]
}

// unused returns a new name based on the old one. The new name is not taken yet, and is valid in SpiceDB.
func (rn *renamer) unused(old string, isHelper bool) string {
	const minLen, maxBase = 3, tuple.MaxNameLen - 8
	words := strings.FieldsFunc(strings.ToLower(old), func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') })
	base := strings.Join(words, "_")
	_, isFlag := useFlags[base]
	if len(base) < minLen || base[0] < 'a' || isFlag || slices.Contains(keywords, base) || (rn.isTaken[base] && !isHelper) {
		base = "private_" + base
	}
	base = strings.TrimRight(base[:min(len(base), maxBase)], "_")
	name := base
	for i := 2; rn.isTaken[name]; i++ {
		name = base + "_" + strconv.Itoa(i)
	}
	rn.isTaken[name] = true
	return name
}

// removeUse removes a use directive. Its comments may be about the whole file, so they move to the first
// remaining directive or declaration.
func (s *Schema) removeUse(flag string) {
	var doc []string
	s.Uses = slices.DeleteFunc(s.Uses, func(u Use) bool {
		if u.Flag == flag {
			doc = append(doc, u.Doc...)
		}
		return u.Flag == flag
	})
	first := &s.Trailing
	if len(s.Order) > 0 {
		switch d := s.Order[0].(type) {
		case *Definition:
			first = &d.Doc
		case *Partial:
			first = &d.Doc
		case *Caveat:
			first = &d.Doc
		}
	}
	if len(s.Uses) > 0 {
		first = &s.Uses[0].Doc
	}
	*first = append(doc, *first...)
}
