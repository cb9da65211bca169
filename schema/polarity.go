package schema

import (
	"maps"
	"slices"
)

// Polarity says how more tuples of a relation can change access.
type Polarity uint8

const (
	Grants Polarity          = 1 << iota // they can only give access
	Denies                               // they can only take it away, like a ban
	Mixed  = Grants | Denies             // they can do both
)

// times returns the polarity of a path whose two parts have the polarities p and q.
func (p Polarity) times(q Polarity) Polarity {
	var out Polarity
	if q&Grants != 0 {
		out |= p
	}
	if q&Denies != 0 {
		out |= p&Grants<<1 | p&Denies>>1
	}
	return out
}

// A TupleChange describes the changes of tuples that have one object type and relation.
type TupleChange struct {
	Type, Relation string
	Delete         bool // otherwise they are added
}

// A Step is the position of a TupleChange in an operation that takes several writes.
type Step uint8

// The steps, in their order.
const (
	StepRevoke Step = iota // can only take access away
	StepMixed
	StepGrant // can only give access
)

// Dependencies says which tuples raise or lower which permissions. It is immutable.
type Dependencies struct {
	uses, usedBy map[vertex][]dependency
	polarity     map[vertex]Polarity
	checked      []vertex // what callers ask for: permissions, and relations that can give access
}

// A vertex is a relation or permission, or the stored tuples of a relation.
type vertex struct {
	member
	isStored bool
}

// selfVertex is what "self" depends on. It begins to hold when the first schema is written.
var selfVertex vertex

type dependency struct {
	to       vertex
	polarity Polarity
}

// NewDependencies analyzes a valid schema, in time proportional to its size.
func NewDependencies(s *Schema) *Dependencies {
	d := &Dependencies{uses: map[vertex][]dependency{}, usedBy: map[vertex][]dependency{}}
	permissions, relations := map[vertex]Polarity{}, []vertex(nil)
	for _, def := range s.Definitions {
		byName := make(map[string]*Relation, len(def.Relations))
		for _, r := range def.Relations {
			byName[r.Name] = r
		}
		for _, r := range def.Relations {
			n := vertex{member: member{def.Name, r.Name}}
			if r.Rewrite == nil {
				d.addExpr(n, byName, &This{}, Grants)
				relations = append(relations, n)
			} else {
				d.addExpr(n, byName, r.Rewrite, Grants)
				permissions[n] = Grants
				d.checked = append(d.checked, n)
			}
		}
	}
	d.classify(permissions)
	for _, n := range relations {
		if d.Polarity(n.typ, n.name) != Denies {
			d.checked = append(d.checked, n)
		}
	}
	return d
}

// classify sets the polarities. Which permissions mean access is a guess from their structure.
func (d *Dependencies) classify(permissions map[vertex]Polarity) {
	d.polarity = propagate(d.uses, permissions)
	excluding, granting := map[vertex]Polarity{}, map[vertex][]dependency{}
	for n, uses := range d.uses {
		for _, e := range uses {
			if e.polarity&Denies != 0 {
				excluding[n] = Grants
			}
			if e.polarity&Grants != 0 {
				granting[n] = append(granting[n], e)
			}
		}
	}
	// A permission that is subtracted and subtracts nothing, such as "blocked = banned + org->banned", is a ban.
	excluding = propagate(d.usedBy, excluding)
	maps.DeleteFunc(permissions, func(n vertex, _ Polarity) bool { return d.polarity[n] != Grants && excluding[n] == 0 })
	maps.Copy(d.polarity, propagate(d.uses, permissions))
	// What is always subtracted remains a ban if a permission is subtracted in turn, as in "request = member - view".
	granted := propagate(granting, permissions)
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

// addExpr records that n depends on e with polarity p. relations are those of n's type.
func (d *Dependencies) addExpr(n vertex, relations map[string]*Relation, e Expr, p Polarity) {
	switch e := e.(type) {
	case *Nil:
	case *Self:
		d.add(n, selfVertex, p)
	case *This:
		d.add(n, vertex{n.member, true}, p)
		for _, t := range relations[n.name].Types {
			if t.Relation != "" {
				d.add(n, vertex{member: member{t.Type, t.Relation}}, p)
			}
		}
	case *Ref:
		d.add(n, vertex{member: member{n.typ, e.Name}}, p)
	case *Arrow:
		arrow := vertex{member: member{n.typ, e.String()}}
		d.add(n, arrow, p)
		if len(d.uses[arrow]) > 0 {
			return
		}
		tuples := Grants
		if e.All { // the first object can give access, each further one can take it away
			tuples = Mixed
		}
		d.add(arrow, vertex{member{n.typ, e.Tupleset}, true}, tuples)
		for _, t := range relations[e.Tupleset].Types {
			d.add(arrow, vertex{member: member{t.Type, e.Target}}, Grants)
		}
	case *Exclusion:
		d.addExpr(n, relations, e.Base, p)
		d.addExpr(n, relations, e.Minus, p.times(Denies))
	case *Union, *Intersection:
		for _, child := range Children(e) {
			d.addExpr(n, relations, child, p)
		}
	default:
		panic("schema: NewDependencies does not handle an expression")
	}
}

// propagate follows edges from the vertices of start, and returns the polarities of all paths to each vertex.
func propagate(edges map[vertex][]dependency, start map[vertex]Polarity) map[vertex]Polarity {
	reached, work := maps.Clone(start), slices.Collect(maps.Keys(start))
	for len(work) > 0 {
		n := work[len(work)-1]
		work = work[:len(work)-1]
		for _, e := range edges[n] {
			if p := reached[e.to] | reached[n].times(e.polarity); p != reached[e.to] {
				reached[e.to] = p
				work = append(work, e.to)
			}
		}
	}
	return reached
}

// Polarity returns the polarity of a relation's tuples. A relation that no permission uses grants
// itself.
func (d *Dependencies) Polarity(typ, relation string) Polarity {
	if p := d.polarity[vertex{member{typ, relation}, true}]; p != 0 {
		return p
	}
	return Grants
}

func (c TupleChange) vertex() vertex { return vertex{member{c.Type, c.Relation}, true} }

// direction returns Grants if c adds tuples, and Denies if it deletes them.
func (c TupleChange) direction() Polarity {
	if c.Delete {
		return Denies
	}
	return Grants
}

// Step returns the step in which c belongs.
func (d *Dependencies) Step(c TupleChange) Step {
	switch d.Polarity(c.Type, c.Relation).times(c.direction()) {
	case Denies:
		return StepRevoke
	case Grants:
		return StepGrant
	}
	return StepMixed
}

// Unsafe returns the relations, as sorted "type#relation", because of which changes that are applied
// in the order of their steps may temporarily allow what is denied both before and after. If it returns
// none, that cannot happen, in any order within a step. isFirstSchema says that the schema itself is
// written first, to a tenant without one.
//
// The order is safe for a permission if all changes that can lower it come before all that can raise it:
// it then falls from its old value and rises to its new one.
func (d *Dependencies) Unsafe(changes []TupleChange, isFirstSchema bool) []string {
	effects := [StepGrant + 1]map[vertex]Polarity{{}, {}, {}}
	if isFirstSchema {
		effects[StepRevoke][selfVertex] = Grants
	}
	for _, c := range changes {
		effects[d.Step(c)][c.vertex()] |= c.direction()
	}
	for step := range effects {
		effects[step] = propagate(d.usedBy, effects[step])
	}
	exposed := map[vertex]Polarity{}
	for _, n := range d.checked {
		isRaised := false
		for _, effect := range effects {
			if isRaised = isRaised || effect[n]&Grants != 0; isRaised && effect[n]&Denies != 0 {
				exposed[n] = Grants
			}
		}
	}
	involved := propagate(d.uses, exposed)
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
	if len(mixed) > 0 { // they are the cause
		all = mixed
	}
	slices.Sort(all)
	return slices.Compact(all)
}
