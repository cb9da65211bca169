package schema

import (
	"cmp"
	"maps"
	"slices"
)

// Summarize combines a list of changes into one verdict for each relation and permission in the old schema.
// The changes must be the result of [Diff] for the same two schemas.
//
// The result has one Effect for each relation or permission that is Widened, Narrowed, Changed or Removed. A
// removed type has an Effect without a Name. The result is sorted by type and name. Additions appear only
// through their effects.
//
// Anything that is not in the result allows and denies the same subjects as before. If any change is not
// Complete, Summarize keeps that guarantee by reporting everything that both schemas declare as Changed.
func Summarize(old, new *Schema, changes []Change) []Effect {
	kinds := map[member]ChangeKind{}
	add := func(m member, kind ChangeKind) {
		previous, isKnown := kinds[m]
		if isKnown && previous != kind {
			kind = Changed
		}
		kinds[m] = kind
	}

	for _, c := range changes {
		if c.KeepsAccess {
			continue
		}
		if c.Decl != DeclCaveat && c.Kind != Added {
			add(member{c.Type, c.Name}, c.Kind)
		}
		for _, e := range c.Effects {
			add(member{e.Type, e.Name}, e.Kind)
		}
	}

	if slices.ContainsFunc(changes, func(c Change) bool { return !c.Complete }) {
		for _, m := range commonMembers(old, new) {
			kinds[m] = Changed
		}
	}

	var effects []Effect
	for _, m := range slices.SortedFunc(maps.Keys(kinds), compareMembers) {
		effects = append(effects, Effect{Type: m.typ, Name: m.name, Kind: kinds[m]})
	}
	return effects
}

// commonMembers returns the relations and permissions that both schemas have.
func commonMembers(old, new *Schema) []member {
	var common []member
	after := newSide(new)
	for _, d := range old.Definitions {
		for _, r := range d.Relations {
			m := member{d.Name, r.Name}
			if after.relation(m) != nil {
				common = append(common, m)
			}
		}
	}
	return common
}

func compareMembers(a, b member) int {
	return cmp.Or(cmp.Compare(a.typ, b.typ), cmp.Compare(a.name, b.name))
}
