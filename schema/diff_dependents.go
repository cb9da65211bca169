package schema

import (
	"cmp"
	"slices"
	"strings"
)

// A dependent is a member whose decisions depend on another member. In a negative dependency, widening one
// narrows the other.
//
// Arrows count as members here. A permission depends on its arrows, and an arrow depends on its targets.
type dependent struct {
	to       member
	negative bool
}

// A seed is a member that a change affects directly, together with the direction of the effect.
type seed struct {
	member    member
	direction direction
}

// addDependency records that m depends on the operand e. Names in e are resolved in the given type of the new
// schema.
func (d *differ) addDependency(m member, typ string, e Expr, negative bool) {
	switch e := e.(type) {
	case *Ref:
		if used := (member{typ, e.Name}); d.inBoth(used) {
			d.dependents[used] = append(d.dependents[used], dependent{m, negative})
		}
	case *Arrow:
		arrow := arrowMember(typ, e)
		if len(d.dependents[arrow]) == 0 {
			d.arrow(arrow, e)
		}
		d.dependents[arrow] = append(d.dependents[arrow], dependent{m, negative})
	}
}

// arrow records the dependencies of the arrow e. Its result can change in three ways:
//
//   - A target changes.
//   - The relation on its left side accepts different types.
//   - One of those types gains or loses the target.
//
// For a chain such as x->y->z, a type counts as having the target if it declares y. Looking for the helper
// permission "y->z" would not work, because the helper exists only in a schema that contains the chain.
func (d *differ) arrow(arrow member, e *Arrow) {
	tupleset := member{arrow.typ, e.Tupleset}
	if !d.inBoth(tupleset) {
		return // only one schema has the arrow, so the comparison of expressions covers it
	}

	kinds := d.kindsOf(d.old.relation(tupleset), d.new.relation(tupleset))
	if dir := d.throughKinds(kinds, e); dir != 0 {
		d.seeds[tupleset] = append(d.seeds[tupleset], seed{arrow, dir})
	}
	for _, t := range kinds.caveatChanged {
		if d.new.rels[t.Type][e.next()] != nil || d.old.rels[t.Type][e.next()] != nil {
			d.fromCaveat(t.Caveat, arrow)
		}
	}

	seen := map[string]bool{}
	for _, t := range d.new.relation(tupleset).Types {
		target := member{t.Type, e.next()}
		if seen[t.Type] || t.Wildcard {
			continue
		}
		seen[t.Type] = true

		inOld, inNew := d.old.relation(target) != nil, d.new.relation(target) != nil
		switch {
		case inOld && inNew && e.Rest() != nil:
			d.addDependency(arrow, t.Type, e.Rest(), false)
		case inOld && inNew:
			d.dependents[target] = append(d.dependents[target], dependent{to: arrow})
		case inNew && d.old.defs[t.Type] != nil:
			d.seeds[target] = append(d.seeds[target], seed{arrow, wider})
		case inOld:
			d.seeds[target] = append(d.seeds[target], seed{arrow, narrower})
		}
	}
}

// throughKinds returns how an arrow changes when its left side accepts more or fewer types. Adding a type
// widens an ordinary arrow, provided that the type has the target. For .all(), any change to the types can
// both widen and narrow the arrow.
func (d *differ) throughKinds(k kindChange, e *Arrow) direction {
	var dir direction
	for _, t := range k.added {
		if e.All || d.new.rels[t.Type][e.next()] != nil {
			dir |= wider
		}
	}
	for _, t := range k.removed {
		if e.All || d.old.rels[t.Type][e.next()] != nil {
			dir |= narrower
		}
	}
	if e.All && dir != 0 {
		return either
	}
	return dir
}

// addKindDependencies records what the stored tuples of m depend on: changed caveats, and usersets that m
// accepts in both schemas.
func (d *differ) addKindDependencies(m member, new *Relation, k kindChange, negative bool) {
	added := map[TypeRestriction]bool{}
	for _, t := range k.added {
		added[t.withoutPositions()] = true
	}
	seen := map[member]bool{}
	for _, t := range new.Types {
		userset := member{t.Type, t.Relation}
		if t.Relation == "" || added[t.withoutPositions()] || seen[userset] || !d.inBoth(userset) {
			continue
		}
		seen[userset] = true
		d.dependents[userset] = append(d.dependents[userset], dependent{m, negative})
	}
	for _, t := range k.caveatChanged {
		d.fromCaveat(t.Caveat, m)
	}
}

// fromCaveat records that a changed caveat affects m.
func (d *differ) fromCaveat(name string, m member) {
	from := changeSource{name: name}
	d.seeds[from] = append(d.seeds[from], seed{m, either})
}

// propagate computes the effects of a change. If it reaches its own member through recursion, propagate may
// also downgrade change.Kind to Changed.
//
// Each direction that reaches a member is passed on to the member's dependents, and is inverted on the
// right side of an exclusion. If a member ends up with a single direction, all its operands either push
// it in that direction or do not change. Its expression is therefore monotone in the change. The same
// holds under recursion, because every step of the fixpoint iteration preserves the order, including
// the iteration for the bounds of the well-founded model.
func (d *differ) propagate(change *Change) {
	change.Complete = true
	from := member{change.Type, change.Name}
	if change.Decl == DeclDefinition {
		return
	}

	// Spread the directions from the seeds until nothing changes.
	directions := map[member]direction{}
	var work []member
	mark := func(m member, dir direction) {
		if directions[m]|dir != directions[m] {
			directions[m] |= dir
			work = append(work, m)
		}
	}
	for _, s := range d.seeds[from] {
		mark(s.member, s.direction)
	}

	for len(work) > 0 {
		m := work[len(work)-1]
		work = work[:len(work)-1]
		d.effects += 1 + len(d.dependents[m])
		if d.effects > maxEffectSteps {
			change.Complete = false
			break
		}
		for _, l := range d.dependents[m] {
			mark(l.to, directions[m].signed(l.negative))
		}
	}

	// Through recursion, a change can affect its own member in the opposite direction. Correct change.Kind if so.
	if !change.Complete {
		directions[from] = either
	}
	if change.Kind != Added && change.Kind != Removed && change.Kind != kindOf(directions[from]) {
		change.Kind = Changed
		if change.Complete {
			change.Text += "; it is recursive, so the effect on other objects may be the opposite"
		}
	}
	if !change.Complete {
		return
	}

	for m, dir := range directions {
		if m != from && d.inBoth(m) {
			change.Effects = append(change.Effects, Effect{m.typ, m.name, kindOf(dir)})
		}
	}
	slices.SortFunc(change.Effects, func(a, b Effect) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name))
	})
}

func kindOf(dir direction) ChangeKind {
	switch dir {
	case wider:
		return Widened
	case narrower:
		return Narrowed
	}
	return Changed
}

// maxVisits limits the total number of steps across all calls to isAcyclic.
const maxVisits = 1 << 20

// isAcyclic reports whether an arrow in m is non-recursive in both schemas, meaning that it never leads back
// to m. The arrow has the form "left->target". If the search runs out of steps, the result is false.
func (d *differ) isAcyclic(m member, arrow string) bool {
	tupleset, target, _ := strings.Cut(arrow, "->")
	for _, s := range []*side{d.old, d.new} {
		seen := map[member]bool{}
		var work []member
		visit := func(next member) {
			if s.relation(next) != nil && !seen[next] {
				seen[next] = true
				work = append(work, next)
			}
		}

		s.eachReference(m.typ, &Arrow{Tupleset: tupleset, Target: target}, visit)
		for len(work) > 0 {
			current := work[len(work)-1]
			work = work[:len(work)-1]
			d.visits++
			if current == m || d.visits > maxVisits {
				return false
			}

			r := s.relation(current)
			for _, t := range r.Types {
				visit(member{t.Type, t.Relation})
			}
			for _, e := range operands(r.Rewrite) {
				s.eachReference(current.typ, e, visit)
			}
		}
	}
	return true
}

// eachReference calls the visit function for each member that the operand e refers to. Names in e are
// resolved in the given type.
func (s *side) eachReference(typ string, e Expr, visit func(member)) {
	switch e := e.(type) {
	case *Ref:
		visit(member{typ, e.Name})
	case *Arrow:
		if tupleset := s.relation(member{typ, e.Tupleset}); tupleset != nil {
			for _, t := range tupleset.Types {
				visit(member{t.Type, e.Target})
			}
		}
	}
}
