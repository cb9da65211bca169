package lsp

import (
	"errors"
	"slices"
)

// maxSteps limits the number of symbols that one request may visit in a scope. The limit is needed because a
// schema can have thousands of arrows that each lead to thousands of types.
const maxSteps = 5_000_000

var errTooComplex = errors.New("the schema has too many arrows and partials to resolve this name")

// A scope resolves names among the files of one schema, which need not be valid. It serves one request.
type scope struct {
	files  []*file
	byKind map[kind][]*symbol
	byName map[symbolKey][]*symbol
	// includers maps the name of a partial to the definitions and partials that include it directly.
	includers map[string][]*symbol
	// steps counts the symbols visited so far. Once it exceeds maxSteps, lookups fail with errTooComplex.
	steps int
}

type symbolKey struct {
	kind kind
	name string
}

func newScope(files []*file) *scope {
	sc := &scope{files: files, byKind: map[kind][]*symbol{}, byName: map[symbolKey][]*symbol{}, includers: map[string][]*symbol{}}
	for _, f := range files {
		for _, s := range f.index().symbols {
			key := symbolKey{s.kind, s.name}
			sc.byKind[s.kind] = append(sc.byKind[s.kind], s)
			sc.byName[key] = append(sc.byName[key], s)
			for _, name := range s.spreads {
				sc.includers[name] = append(sc.includers[name], s)
			}
		}
	}
	return sc
}

// kindOfRole gives the kind of top-level symbol that a name in each role refers to.
var kindOfRole = map[role]kind{typeRole: definitionKind, partialRole: partialKind, caveatRole: caveatKind}

// resolve returns the symbols that r refers to. There can be several if r is on the right side of an arrow or
// inside a partial.
func (sc *scope) resolve(r reference) ([]*symbol, error) {
	if r.role == declarationRole {
		return []*symbol{r.symbol}, nil
	}
	if k, isTopLevel := kindOfRole[r.role]; isTopLevel {
		found := sc.byName[symbolKey{k, r.name}]
		sc.steps += len(found)
		return found, sc.err()
	}
	all, err := sc.candidates(r)
	return named(all, r.name), err
}

// candidates returns all symbols that would be valid in place of the reference r.
func (sc *scope) candidates(r reference) ([]*symbol, error) {
	var owners symbolSet
	switch r.role {
	case usersetRole:
		sc.add(&owners, sc.byName[symbolKey{definitionKind, r.before[0]}])
	case operandRole, tuplesetRole:
		owners = sc.withIncluders(r.symbol.owner)
		for _, name := range r.before {
			owners = sc.subjectTypes(named(sc.members(owners), name))
		}
	default:
		return sc.byKind[kindOfRole[r.role]], nil
	}
	found := sc.members(owners)
	return found, sc.err()
}

// withIncluders returns the given symbol plus every definition and partial that includes it, directly or
// indirectly. A partial may refer to relations in any of these.
func (sc *scope) withIncluders(owner *symbol) (owners symbolSet) {
	sc.add(&owners, []*symbol{owner})
	for i := 0; i < len(owners.list); i++ {
		if s := owners.list[i]; s.kind == partialKind {
			sc.add(&owners, sc.includers[s.name])
		}
	}
	return owners
}

// members returns the relations and permissions of the given definitions and partials, including any that
// they inherit from other partials. It modifies the set, so the caller must not use it afterward.
func (sc *scope) members(owners symbolSet) (members []*symbol) {
	for i := 0; i < len(owners.list); i++ {
		members = append(members, owners.list[i].members...)
		for _, name := range owners.list[i].spreads {
			sc.add(&owners, sc.byName[symbolKey{partialKind, name}])
		}
	}
	sc.steps += len(members)
	return members
}

// subjectTypes returns the definitions of the relations' subject types. An arrow over these relations leads
// to one of them.
func (sc *scope) subjectTypes(relations []*symbol) (types symbolSet) {
	for _, r := range relations {
		for _, t := range r.types {
			sc.add(&types, sc.byName[symbolKey{definitionKind, t.Type}])
		}
	}
	return types
}

// add adds symbols to a set, unless the maxSteps budget is exhausted.
func (sc *scope) add(set *symbolSet, symbols []*symbol) {
	sc.steps += 1 + len(symbols)
	if sc.err() == nil {
		set.add(symbols)
	}
}

func (sc *scope) err() error {
	if sc.steps > maxSteps {
		return errTooComplex
	}
	return nil
}

// named returns the symbols that have the given name. It modifies the slice in place.
func named(symbols []*symbol, name string) []*symbol {
	return slices.DeleteFunc(symbols, func(s *symbol) bool { return s.name != name })
}

// A symbolSet lists distinct symbols in the order in which they were added. The zero value is empty.
type symbolSet struct {
	list []*symbol
	has  map[*symbol]bool
}

func (set *symbolSet) add(symbols []*symbol) {
	if set.has == nil {
		set.has = map[*symbol]bool{}
	}
	for _, s := range symbols {
		if !set.has[s] {
			set.has[s] = true
			set.list = append(set.list, s)
		}
	}
}
