package schema

import (
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// Polarity describes how adding tuples to a relation can change access.
type Polarity uint8

const (
	// Grants means that adding tuples can only grant access.
	Grants Polarity = 1 << iota
	// Denies means that adding tuples can only revoke access, as with a ban.
	Denies
	// Mixed means that adding tuples can both grant and revoke access.
	Mixed = Grants | Denies
)

// times returns the polarity of a dependency path, given the polarities of its two halves. It works like
// multiplying signs: two Denies make a Grants.
func (p Polarity) times(q Polarity) Polarity {
	var out Polarity
	if q&Grants != 0 {
		out |= p
	}
	if q&Denies != 0 {
		// Swap Grants and Denies.
		out |= (p&Grants)<<1 | (p&Denies)>>1
	}
	return out
}

// A TupleChange describes adding or deleting any number of tuples that have the same object type and
// relation.
type TupleChange struct {
	Type, Relation string
	// Delete is true if the tuples are deleted, and false if they are added.
	Delete bool
}

// A Step is the phase in which to apply a TupleChange, when an operation takes several writes.
type Step uint8

// The steps are applied in this order, so that access is revoked before other access is granted.
const (
	// StepRevoke holds the changes that can only revoke access.
	StepRevoke Step = iota
	// StepMixed holds the changes that can both grant and revoke access.
	StepMixed
	// StepGrant holds the changes that can only grant access.
	StepGrant
)

// Dependencies is the dependency graph of a schema. It records which relations can grant or revoke which
// permissions. It is immutable and safe for concurrent use.
type Dependencies struct {
	schema       *Schema
	uses, usedBy map[vertex][]dependency
	polarity     map[vertex]Polarity
	// checked lists the vertices that applications are assumed to check. These are all permissions, and the
	// relations that can grant access.
	checked []vertex
}

// A vertex is a relation or permission, or the stored tuples of a relation.
type vertex struct {
	member
	isStored bool
}

// selfVertex stands for the expression "self". That expression needs no tuples, so it grants access as soon
// as the tenant's first schema is written.
var selfVertex vertex

// A dependency is an edge to another vertex, with the polarity of its effect.
type dependency struct {
	to       vertex
	polarity Polarity
}

// NewDependencies analyzes a valid schema, in time proportional to its size.
func NewDependencies(s *Schema) *Dependencies { return newDependencies(pace.Unpaced(), s) }

func newDependencies(pacer *pace.Pacer, s *Schema) *Dependencies {
	d := &Dependencies{schema: s, uses: map[vertex][]dependency{}, usedBy: map[vertex][]dependency{}}
	permissions := map[vertex]Polarity{}
	var relations []vertex
	for _, def := range Lower(s).Definitions {
		byName := make(map[string]*Relation, len(def.Relations))
		for _, r := range def.Relations {
			byName[r.Name] = r
		}
		for _, r := range def.Relations {
			v := vertex{member: member{def.Name, r.Name}}
			d.addExpr(pacer, v, byName, r.Expr(), Grants)
			if r.Rewrite == nil {
				relations = append(relations, v)
			} else if !r.IsHelper() {
				permissions[v] = Grants
				d.checked = append(d.checked, v)
			}
		}
	}
	d.classify(pacer, permissions)
	for _, n := range relations {
		if d.Polarity(n.typ, n.name) != Denies {
			d.checked = append(d.checked, n)
		}
	}
	return d
}

// classify computes d.polarity. A schema does not declare which permissions mean access and which mean a ban,
// so classify infers that from their structure.
func (d *Dependencies) classify(pacer *pace.Pacer, permissions map[vertex]Polarity) {
	d.polarity = propagate(pacer, d.uses, permissions)
	excluding := map[vertex]Polarity{}
	granting := map[vertex][]dependency{}
	for n, uses := range d.uses {
		for _, e := range uses {
			pacer.Step(1)
			if e.polarity&Denies != 0 {
				excluding[n] = Grants
			}
			if e.polarity&Grants != 0 {
				granting[n] = append(granting[n], e)
			}
		}
	}
	excluding = propagate(pacer, d.usedBy, excluding)
	// Do not treat a permission as a form of access if it is really a ban, such as "blocked = banned +
	// org->banned". A ban is subtracted by other permissions, and subtracts nothing itself.
	maps.DeleteFunc(permissions, func(v vertex, _ Polarity) bool { return d.polarity[v] != Grants && excluding[v] == 0 })
	maps.Copy(d.polarity, propagate(pacer, d.uses, permissions))
	// A relation that is only ever subtracted stays a ban, even if a double negation lets it grant
	// something. For example, "banned" stays a ban in "view = viewer - banned; request = member - view".
	granted := propagate(pacer, granting, permissions)
	for n, p := range d.polarity {
		if p == Mixed && granted[n] == 0 {
			d.polarity[n] = Denies
		}
	}
}

func (d *Dependencies) add(from, to vertex, p Polarity) {
	d.uses[from] = append(d.uses[from], dependency{to, p})
	d.usedBy[to] = append(d.usedBy[to], dependency{from, p})
}

// addExpr records that v depends on e with polarity p. The map holds the relations and permissions in v's
// type.
func (d *Dependencies) addExpr(pacer *pace.Pacer, v vertex, relations map[string]*Relation, e Expr, p Polarity) {
	pacer.Step(1)
	switch e := e.(type) {
	case *Nil:
		// The expression depends on nothing.
	case *Self:
		d.add(v, selfVertex, p)
	case *This:
		d.add(v, vertex{member: v.member, isStored: true}, p)
		for _, t := range relations[v.name].Types {
			pacer.Step(1)
			if t.Relation != "" {
				d.add(v, vertex{member: member{t.Type, t.Relation}}, p)
			}
		}
	case *Ref:
		d.add(v, vertex{member: member{v.typ, e.Name}}, p)
	case *Arrow:
		// Equal arrows of a definition share one vertex, whose edges are added only once.
		arrow := vertex{member: arrowMember(v.typ, e)}
		d.add(v, arrow, p)
		if len(d.uses[arrow]) > 0 {
			return
		}

		tuples := Grants
		// With .all(), the first tuple can grant access, and each additional tuple can revoke it.
		if e.All {
			tuples = Mixed
		}
		d.add(arrow, vertex{member: member{v.typ, e.Tupleset}, isStored: true}, tuples)
		for _, t := range relations[e.Tupleset].Types {
			pacer.Step(1)
			d.add(arrow, vertex{member: member{t.Type, e.Target}}, Grants)
		}
	case *Exclusion:
		d.addExpr(pacer, v, relations, e.Base, p)
		d.addExpr(pacer, v, relations, e.Subtract, p.times(Denies))
	case *Union, *Intersection:
		for _, child := range Children(e) {
			d.addExpr(pacer, v, relations, child, p)
		}
	default:
		panic("schema: NewDependencies does not handle an expression")
	}
}

// propagate returns the polarity of every vertex that is reachable from the starting vertices. If several
// paths lead to a vertex, their polarities are combined.
func propagate(pacer *pace.Pacer, edges map[vertex][]dependency, start map[vertex]Polarity) map[vertex]Polarity {
	reached := maps.Clone(start)
	work := slices.Collect(maps.Keys(start))
	for len(work) > 0 {
		n := work[len(work)-1]
		work = work[:len(work)-1]
		for _, e := range edges[n] {
			pacer.Step(1)
			if p := reached[e.to] | reached[n].times(e.polarity); p != reached[e.to] {
				reached[e.to] = p
				work = append(work, e.to)
			}
		}
	}
	return reached
}

// Polarity returns the polarity of a relation's tuples. For a relation that no permission uses, it
// returns Grants, because the relation can be checked directly.
func (d *Dependencies) Polarity(typ, relation string) Polarity {
	if p := d.polarity[vertex{member: member{typ, relation}, isStored: true}]; p != 0 {
		return p
	}
	return Grants
}

// IsTupleset reports whether an arrow follows the tuples of a relation, as "parent->view" does for "parent".
func (d *Dependencies) IsTupleset(typ, relation string) bool {
	m := member{typ, relation}
	// A relation's stored tuples are used by the relation itself and by arrows, so any other user is an
	// arrow.
	return slices.ContainsFunc(d.usedBy[vertex{member: m, isStored: true}], func(e dependency) bool { return e.to.member != m })
}

// IsOnlySubtracted reports whether a relation or permission acts as a ban: the schema uses it, but only to
// revoke access.
func (d *Dependencies) IsOnlySubtracted(typ, name string) bool {
	return d.polarity[vertex{member: member{typ, name}}] == Denies
}

func (c TupleChange) vertex() vertex {
	return vertex{member: member{c.Type, c.Relation}, isStored: true}
}

// direction returns Grants if c adds tuples, and Denies if it deletes them.
func (c TupleChange) direction() Polarity {
	if c.Delete {
		return Denies
	}
	return Grants
}

// Step returns the phase in which c should be applied.
func (d *Dependencies) Step(c TupleChange) Step {
	switch d.Polarity(c.Type, c.Relation).times(c.direction()) {
	case Denies:
		return StepRevoke
	case Grants:
		return StepGrant
	}
	return StepMixed
}

// UnsafeRelations finds the changes that cannot be ordered safely. An order is unsafe if it could temporarily
// allow access that is denied both before and after the changes. The result lists the responsible relations
// as sorted "type#relation" strings.
//
// If the result is empty, it is safe to apply the changes step by step, in any order within a step. Set
// isFirstSchema if the same operation writes the tenant's first schema.
//
// The order is safe for a permission if all changes that can revoke it come before all changes that can grant
// it. Access then only shrinks from the old state, and afterward only grows to the new state.
func (d *Dependencies) UnsafeRelations(changes []TupleChange, isFirstSchema bool) []string {
	return d.unsafe(pace.Unpaced(), changes, isFirstSchema)
}

func (d *Dependencies) unsafe(pacer *pace.Pacer, changes []TupleChange, isFirstSchema bool) []string {
	// Compute how each step changes each vertex.
	effects := [StepGrant + 1]map[vertex]Polarity{{}, {}, {}}
	if isFirstSchema {
		effects[StepRevoke][selfVertex] = Grants
	}
	for _, c := range changes {
		effects[d.Step(c)][c.vertex()] |= c.direction()
	}
	for step := range effects {
		effects[step] = propagate(pacer, d.usedBy, effects[step])
	}

	// Find the exposed vertices, where access could be granted temporarily. That happens if one step may
	// grant access, and the same or a later step may revoke it.
	exposed := map[vertex]Polarity{}
	for _, n := range d.checked {
		pacer.Step(1)
		isRaised := false
		for _, effect := range effects {
			isRaised = isRaised || effect[n]&Grants != 0
			if isRaised && effect[n]&Denies != 0 {
				exposed[n] = Grants
			}
		}
	}

	// Name the changed relations that an exposed vertex depends on.
	involved := propagate(pacer, d.uses, exposed)
	var all, mixed []string
	for _, c := range changes {
		if involved[c.vertex()] == 0 {
			continue
		}
		all = append(all, c.Type+"#"+c.Relation)
		if d.Step(c) == StepMixed {
			mixed = append(mixed, c.Type+"#"+c.Relation)
		}
	}

	// Changes that both grant and revoke access are the root cause, so if there are any, report only those.
	if len(mixed) > 0 {
		all = mixed
	}
	slices.Sort(all)
	return slices.Compact(all)
}
