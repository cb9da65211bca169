// Package oracle is a slow but simple reference implementation of permission checks. It evaluates every
// relation of every object directly from the parsed schema, until nothing changes any more. Tests compare the
// results of package graph with it.
// This package is not part of the supported API and may change in any version.
package oracle

import (
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A Value is the result of a check. Values are ordered, so that the value of a union is the maximum
// of its parts and the value of an intersection is the minimum.
type Value uint8

const (
	Denied Value = iota
	Conditional
	Failed // a caveat failed, or the result depends on its own negation
	Allowed
)

func (v Value) String() string {
	return [...]string{"denied", "conditional", "error", "allowed"}[v]
}

// negation maps each value to its negation.
var negation = [...]Value{Denied: Allowed, Conditional: Conditional, Failed: Failed, Allowed: Denied}

// Bounds is the range of values that a result may still have, from Low to High inclusive.
type Bounds struct{ Low, High Value }

// Value returns the only value within b, or Failed if the bounds differ.
func (b Bounds) Value() Value {
	if b.Low == b.High {
		return b.Low
	}
	return Failed
}

func exactly(v Value) Bounds       { return Bounds{v, v} }
func union(a, b Bounds) Bounds     { return Bounds{max(a.Low, b.Low), max(a.High, b.High)} }
func intersect(a, b Bounds) Bounds { return Bounds{min(a.Low, b.Low), min(a.High, b.High)} }

// negate returns the smallest bounds that contain the negation of every value within b.
func negate(b Bounds) Bounds {
	out := exactly(negation[b.Low])
	for v := b.Low; v <= b.High; v++ {
		out = Bounds{min(out.Low, negation[v]), max(out.High, negation[v])}
	}
	return out
}

// An Atom is one relation or permission of one object, such as doc:readme#view.
type Atom struct {
	Object   tuple.Object
	Relation string
}

// A Table holds the result of every atom for the subjects of one query.
type Table map[Atom]Bounds

// Solve computes every relation and permission of every object in w or q, using the subjects,
// context, contextual tuples and time of q.
//
// A schema may be recursive through negation, so Solve works in rounds and computes what logic
// programming calls the well-founded model. In each round, an operand of a negation (the right side
// of "-", or the target of .all()) takes its bounds from the previous round. The first bounds are as
// wide as the types permit, and each round narrows them. If the bounds of an atom still differ when
// nothing changes any more, the atom depends on its own negation.
func Solve(w *World, q *graph.Query) Table {
	s := newQueryView(w, q)
	s.table = Table{}
	for _, a := range s.atoms {
		s.table[a] = Bounds{Denied, s.upperBound(w.Schema, a)}
	}
	for {
		narrowed := s.leastFixpoint()
		changed := false
		for _, a := range s.atoms {
			changed = changed || narrowed[a] != s.table[a]
		}
		if !changed {
			return narrowed
		}
		s.table = narrowed
	}
}

// SolveFor is like Solve for a simple query with one subject and no context. The time is in Unix nanoseconds.
func SolveFor(w *World, subject tuple.Subject, object tuple.Object, now int64) Table {
	return Solve(w, &graph.Query{Object: object, Subjects: []tuple.Subject{subject}, Now: now})
}

// leastFixpoint computes one round of Solve. It starts with every atom denied and re-evaluates all
// atoms until none changes.
func (q *queryView) leastFixpoint() Table {
	t := Table{}
	for _, a := range q.atoms {
		t[a] = exactly(Denied)
	}
	for changed := true; changed; {
		changed = false
		for _, a := range q.atoms {
			if v := q.atom(t, a); v != t[a] {
				t[a] = v
				changed = true
			}
		}
	}
	return t
}

// atom evaluates one atom, looking up the values of other atoms in t.
func (q *queryView) atom(t Table, a Atom) Bounds {
	r := q.relations[a.Object.Type][a.Relation]
	switch {
	case q.subjects[tuple.Subject{Type: a.Object.Type, ID: a.Object.ID, Relation: a.Relation}]:
		return exactly(Allowed) // a userset is a member of itself
	case r.Rewrite != nil:
		return q.eval(t, a, r.Rewrite)
	}
	return q.direct(t, a)
}

// eval evaluates e as part of the given atom's definition, looking up the values of other atoms in t.
func (q *queryView) eval(t Table, a Atom, e schema.Expr) Bounds {
	switch e := e.(type) {
	case *schema.Ref:
		return t[Atom{a.Object, e.Name}]
	case *schema.Arrow:
		return q.arrow(t, a, e)
	case *schema.Self:
		if q.subjects[tuple.Subject{Type: a.Object.Type, ID: a.Object.ID}] {
			return exactly(Allowed)
		}
	case *schema.This:
		return q.direct(t, a)
	case *schema.Union:
		out := exactly(Denied)
		for _, c := range e.Children {
			out = union(out, q.eval(t, a, c))
		}
		return out
	case *schema.Intersection:
		out := exactly(Allowed)
		for _, c := range e.Children {
			out = intersect(out, q.eval(t, a, c))
		}
		return out
	case *schema.Exclusion:
		return intersect(q.eval(t, a, e.Base), negate(q.eval(q.table, a, e.Subtract)))
	}
	return exactly(Denied) // e is the empty set "nil", or "self" did not match
}

// direct evaluates an atom's own tuples, looking up the values of usersets in t.
func (q *queryView) direct(t Table, a Atom) Bounds {
	out := exactly(Denied)
	for _, f := range q.facts[a] {
		switch {
		case q.subjects[f.subject], f.subject.IsWildcard() && q.types[f.subject.Type]:
			out = union(out, exactly(f.value))
		case f.subject.Relation != "":
			members := t[Atom{f.subject.Object(), f.subject.Relation}]
			out = union(out, intersect(exactly(f.value), members))
		}
	}
	return out
}

// arrow evaluates the arrow's target on each object that its left side points to. It returns the union of the
// results, or their intersection for .all(). An object whose type lacks the target counts as denied. Chained
// arrows are evaluated recursively.
func (q *queryView) arrow(t Table, a Atom, e *schema.Arrow) Bounds {
	some, all := exactly(Denied), exactly(Denied)
	for i, f := range q.facts[Atom{a.Object, e.Tupleset}] {
		target := Atom{f.subject.Object(), e.Target}
		value := t[target]
		if rest := e.Rest(); rest != nil {
			value = q.arrow(t, target, rest)
		}
		some = union(some, intersect(exactly(f.value), value))

		// An .all() without tuples is denied. Switch to the identity of intersection only once there is a
		// tuple.
		if i == 0 {
			all = exactly(Allowed)
		}
		all = intersect(all, intersect(exactly(f.value), q.table[target]))
	}

	if e.All {
		return all
	}
	return some
}
