package schema

import (
	"cmp"
	"slices"
	"strings"
)

// dependent is a member whose answers depend on another member, inversely if
// negative. An arrow depends on its targets, and the members that contain it depend
// on the arrow.
type dependent struct {
	to       member
	negative bool
}

// seed is a member that a change affects directly, and the direction.
type seed struct {
	at        member
	direction direction
}

// addDependency records what m depends on through an operand of its expression in the new
// schema.
func (d *differ) addDependency(m member, e Expr, negative bool) {
	switch e := e.(type) {
	case *Ref:
		if at := (member{m.typ, e.Name}); d.inBoth(at) {
			d.dependents[at] = append(d.dependents[at], dependent{m, negative})
		}
	case *Arrow:
		arrow := member{m.typ, e.String()}
		if e.Any { // the same as "->"
			arrow.name = (&Arrow{Tupleset: e.Tupleset, Target: e.Target}).String()
		}
		if len(d.dependents[arrow]) == 0 {
			d.arrow(arrow, e)
		}
		d.dependents[arrow] = append(d.dependents[arrow], dependent{m, negative})
	}
}

// arrow records the dependencies of an arrow: its targets, the types that its left
// side accepts, and whether those types have the target.
func (d *differ) arrow(arrow member, e *Arrow) {
	left := member{arrow.typ, e.Tupleset}
	if !d.inBoth(left) {
		return // the arrow exists on one side only and is compared as text
	}
	kinds := d.kindsOf(d.old.relation(left), d.new.relation(left))
	if way := d.throughKinds(kinds, e); way != 0 {
		d.seeds[left] = append(d.seeds[left], seed{arrow, way})
	}
	for _, t := range kinds.caveatChanged {
		if d.new.rels[t.Type][e.Target] != nil || d.old.rels[t.Type][e.Target] != nil {
			d.fromCaveat(t.Caveat, arrow)
		}
	}
	seen := map[string]bool{}
	for _, t := range d.new.relation(left).Types {
		target := member{t.Type, e.Target}
		if seen[t.Type] || t.Wildcard {
			continue
		}
		seen[t.Type] = true
		was, is := d.old.relation(target) != nil, d.new.relation(target) != nil
		switch {
		case was && is:
			d.dependents[target] = append(d.dependents[target], dependent{to: arrow})
		case is && d.old.defs[t.Type] != nil:
			d.seeds[target] = append(d.seeds[target], seed{arrow, wider})
		case was:
			d.seeds[target] = append(d.seeds[target], seed{arrow, narrower})
		}
	}
}

// throughKinds returns how an arrow changes with the types that its left side
// accepts. Additional objects can only add subjects to "->", or have no effect if
// the type lacks the target. For .all() they can add or remove subjects.
func (d *differ) throughKinds(k kindChange, e *Arrow) direction {
	var way direction
	for _, t := range k.added {
		if e.All || d.new.rels[t.Type][e.Target] != nil {
			way |= wider
		}
	}
	for _, t := range k.removed {
		if e.All || d.old.rels[t.Type][e.Target] != nil {
			way |= narrower
		}
	}
	if e.All && way != 0 {
		return either
	}
	return way
}

// addKindDependencies records what m depends on through its tuples: the usersets that it
// accepts before and after, and caveats.
func (d *differ) addKindDependencies(m member, is *Relation, k kindChange, negative bool) {
	added := map[string]bool{}
	for _, t := range k.added {
		added[t.String()] = true
	}
	seen := map[member]bool{}
	for _, t := range is.Types {
		at := member{t.Type, t.Relation}
		if t.Relation == "" || added[t.String()] || seen[at] || !d.inBoth(at) {
			continue
		}
		seen[at] = true
		d.dependents[at] = append(d.dependents[at], dependent{m, negative})
	}
	for _, t := range k.caveatChanged {
		d.fromCaveat(t.Caveat, m)
	}
}

// fromCaveat records that a changed caveat affects m.
func (d *differ) fromCaveat(name string, m member) {
	from := changeSource{"", name}
	d.seeds[from] = append(d.seeds[from], seed{m, either})
}

// propagate computes the effects of c and, for recursive members, its kind.
//
// Each direction that reaches a member is passed on to its dependents. In the end, a
// member with a single direction depends, in the new schema, only on members that
// change in the same direction or not at all, with the direction inverted on the
// right side of exclusions. So the expressions are monotone in the changes, and so
// are their fixpoints, including the bounds of the well-founded model: every
// iteration step preserves the order.
func (d *differ) propagate(c *Change) {
	from := member{c.Type, c.Name}
	if c.Decl == DeclDefinition {
		return
	}
	directions := map[member]direction{}
	var work []member
	feel := func(at member, way direction) {
		if directions[at]|way != directions[at] {
			directions[at] |= way
			work = append(work, at)
		}
	}
	for _, s := range d.seeds[from] {
		feel(s.at, s.direction)
	}
	for len(work) > 0 {
		at := work[len(work)-1]
		work = work[:len(work)-1]
		if d.effects += 1 + len(d.dependents[at]); d.effects > maxEffectSteps {
			c.Truncated = true
			break
		}
		for _, l := range d.dependents[at] {
			feel(l.to, directions[at].signed(l.negative))
		}
	}
	if c.Truncated {
		directions[from] = either
	}
	if c.Kind != Added && c.Kind != Removed && c.Kind != kindOf(directions[from]) {
		c.Kind = Changed
		if !c.Truncated {
			c.Text += "; it is recursive, so the effect on other objects may be the opposite"
		}
	}
	if c.Truncated {
		return
	}
	for at, way := range directions {
		if at != from && d.inBoth(at) {
			c.Effects = append(c.Effects, Effect{at.typ, at.name, kindOf(way)})
		}
	}
	slices.SortFunc(c.Effects, func(a, b Effect) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name))
	})
}

func kindOf(way direction) ChangeKind {
	switch way {
	case wider:
		return Widened
	case narrower:
		return Narrowed
	}
	return Changed
}

// maxVisits is the maximum number of steps of all calls of settled.
const maxVisits = 1 << 20

// isAcyclic reports whether no target of an arrow "left->target" of m's type depends
// on m, on either side.
func (d *differ) isAcyclic(m member, arrow string) bool {
	left, target, _ := strings.Cut(arrow, "->")
	for _, s := range []*side{d.old, d.new} {
		seen := map[member]bool{}
		var work []member
		visit := func(at member) {
			if s.relation(at) != nil && !seen[at] {
				seen[at] = true
				work = append(work, at)
			}
		}
		s.eachReference(m.typ, &Arrow{Tupleset: left, Target: target}, visit)
		for len(work) > 0 {
			at := work[len(work)-1]
			work = work[:len(work)-1]
			if d.visits++; at == m || d.visits > maxVisits {
				return false
			}
			r := s.relation(at)
			for _, t := range r.Types {
				visit(member{t.Type, t.Relation})
			}
			for _, e := range operands(r.Rewrite) {
				s.eachReference(at.typ, e, visit)
			}
		}
	}
	return true
}

// eachReference calls look with the members that an operand refers to.
func (s *side) eachReference(typ string, e Expr, visit func(member)) {
	switch e := e.(type) {
	case *Ref:
		visit(member{typ, e.Name})
	case *Arrow:
		if left := s.relation(member{typ, e.Tupleset}); left != nil {
			for _, t := range left.Types {
				visit(member{t.Type, e.Target})
			}
		}
	}
}
