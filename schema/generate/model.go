package generate

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/schema"
)

// A model is the input of a template. All its lists are sorted.
type model struct {
	Language Language
	Package  string
	Types    []objectType
	Caveats  []*schema.Caveat

	// These fields tell the template which helpers and imports the generated code needs.
	HasRelations, HasCaveatedTuples, HasExpiringTuples, HasTimestamps bool
}

type objectType struct {
	Name string

	// Subjects lists the kinds of subjects of this type. It always has the plain subject, and has a userset
	// or the wildcard only if some relation accepts it.
	Subjects  []subjectKind
	Relations []relation
}

// A relation is a relation or a permission.
type relation struct {
	Type, Name string

	// Kind is "relation" or "permission".
	Kind string

	// Holders lists the kinds of subjects that the generated check function accepts. It is never empty.
	Holders []subjectKind

	// Tuples lists the forms of tuples that the relation accepts. It is empty for a permission.
	Tuples []tupleForm
}

func (r relation) String() string { return r.Type + "#" + r.Name }

// HolderTypes returns the types of the plain subjects among the holders.
func (r relation) HolderTypes() []string {
	var types []string
	for _, kind := range r.Holders {
		if kind.Relation == "" {
			types = append(types, kind.Type)
		}
	}
	return types
}

// A tupleForm describes one generated function that builds tuples. A relation has one form for each
// combination of caveat and expiry that it accepts.
type tupleForm struct {
	Name       name
	Caveat     string
	IsExpiring bool
	Subjects   []subjectKind
}

func newModel(s *schema.Schema, c Config) *model {
	m := &model{Language: c.Language, Package: cmp.Or(c.Package, DefaultPackage)}
	plain := kindSet{}
	subjectsOfType := map[string]kindSet{}
	for _, d := range s.Definitions {
		plain[subjectKind{Type: d.Name}] = true
		subjectsOfType[d.Name] = kindSet{{Type: d.Name}: true}
	}

	holders := findHolders(s)
	for _, r := range holders.relations {
		m.HasRelations = m.HasRelations || !s.IsPrivate(r)
		for _, t := range r.Types {
			subjectsOfType[t.Type][kindOf(t)] = true
			m.HasCaveatedTuples = m.HasCaveatedTuples || t.Caveat != ""
			m.HasExpiringTuples = m.HasExpiringTuples || t.Expiration
		}
	}

	for _, d := range s.Definitions {
		t := objectType{Name: d.Name, Subjects: subjectsOfType[d.Name].sorted()}
		for _, r := range d.Relations {
			if s.IsPrivate(r) {
				continue
			}
			kinds := holders.kinds[relationKey{d.Name, r.Name}]
			if len(kinds) == 0 {
				// The permission grants nobody, as with the placeholder "nil". Applications may check it
				// anyway, so accept any plain subject.
				kinds = plain
			}
			t.Relations = append(t.Relations, newRelation(d.Name, r, kinds))
		}
		slices.SortFunc(t.Relations, func(a, b relation) int { return strings.Compare(a.Name, b.Name) })
		m.Types = append(m.Types, t)
	}
	slices.SortFunc(m.Types, func(a, b objectType) int { return strings.Compare(a.Name, b.Name) })

	m.addCaveats(s.Caveats)
	return m
}

func (m *model) addCaveats(caveats []*schema.Caveat) {
	for _, c := range caveats {
		params := slices.SortedFunc(slices.Values(c.Params), func(a, b schema.Param) int { return strings.Compare(a.Name, b.Name) })
		m.Caveats = append(m.Caveats, &schema.Caveat{Name: c.Name, Params: params})
		for _, p := range params {
			innermost := &p.Type
			for innermost.Elem != nil {
				innermost = innermost.Elem
			}
			m.HasTimestamps = m.HasTimestamps || innermost.Name == "timestamp"
		}
	}
	slices.SortFunc(m.Caveats, func(a, b *schema.Caveat) int { return strings.Compare(a.Name, b.Name) })
}

func newRelation(typ string, r *schema.Relation, holders kindSet) relation {
	result := relation{Type: typ, Name: r.Name, Kind: "relation", Holders: holders.sorted()}
	if r.IsPermission() {
		result.Kind = "permission"
	}

	type traits struct {
		caveat     string
		isExpiring bool
	}
	subjects := map[traits]kindSet{}
	for _, t := range r.Types {
		key := traits{t.Caveat, t.Expiration}
		if subjects[key] == nil {
			subjects[key] = kindSet{}
		}
		subjects[key][kindOf(t)] = true
	}

	for key, kinds := range subjects {
		parts := []string{typ, r.Name}
		if key.caveat != "" {
			parts = append(parts, "With", key.caveat)
		}
		if key.isExpiring {
			parts = append(parts, "Expiring")
		}
		form := tupleForm{Name: nameOf(append(parts, "Tuple")...), Caveat: key.caveat, IsExpiring: key.isExpiring, Subjects: kinds.sorted()}
		result.Tuples = append(result.Tuples, form)
	}

	// If two forms have the same caveat, the expiring form has the longer name, and so sorts last.
	slices.SortFunc(result.Tuples, func(a, b tupleForm) int { return cmp.Or(strings.Compare(a.Caveat, b.Caveat), len(a.Name)-len(b.Name)) })
	return result
}

// Traits returns a phrase such as " with an expiry", which ends a generated doc comment. It is empty if the
// form has neither a caveat nor an expiry.
func (f tupleForm) Traits() string {
	switch {
	case f.Caveat != "" && f.IsExpiring:
		return " with the caveat " + f.Caveat + " and an expiry"
	case f.Caveat != "":
		return " with the caveat " + f.Caveat
	case f.IsExpiring:
		return " with an expiry"
	}
	return ""
}
