package oracle

import (
	"maps"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A World is a schema with its compiled caveats and a set of tuples.
type World struct {
	Schema  *schema.Schema
	Caveats map[string]*schema.CompiledCaveat
	Tuples  []tuple.Tuple
}

// NewWorld compiles the caveats of s and returns a world with the given tuples.
func NewWorld(s *schema.Schema, tuples []tuple.Tuple) (*World, error) {
	w := &World{Schema: s, Caveats: map[string]*schema.CompiledCaveat{}, Tuples: tuples}
	for _, c := range s.Caveats {
		compiled, err := schema.CompileCaveat(c)
		if err != nil {
			return nil, err
		}
		w.Caveats[c.Name] = compiled
	}
	return w, nil
}

// queryView indexes the parts of a world that are needed to answer one query.
type queryView struct {
	// relations maps a type and a relation name to the relation's definition.
	relations map[string]map[string]*schema.Relation
	// atoms lists every relation and permission of every known object.
	atoms []Atom
	// facts holds the unexpired, valid tuples of each atom.
	facts map[Atom][]fact
	// subjects is the set of the query's subjects.
	subjects map[tuple.Subject]bool
	// types is the set of types of the query's plain subjects. Wildcards match these types.
	types map[string]bool
	// table is the result of the previous round of Solve.
	table Table
	// admitted is the set of relations that can lead to one of the subjects, according to the schema.
	// upperBound computes it.
	admitted map[kind]bool
}

// A fact is the subject of a tuple, together with the result of the tuple's caveat.
type fact struct {
	subject tuple.Subject
	value   Value
}

func newQueryView(w *World, q *graph.Query) *queryView {
	s := &queryView{
		relations: map[string]map[string]*schema.Relation{},
		facts:     map[Atom][]fact{},
		subjects:  map[tuple.Subject]bool{},
		types:     map[string]bool{},
	}

	for _, d := range w.Schema.Definitions {
		s.relations[d.Name] = map[string]*schema.Relation{}
		for _, r := range d.Relations {
			s.relations[d.Name][r.Name] = r
		}
	}

	tuples := w.visibleTuples(q)
	for o := range referencedObjects(q, tuples) {
		for name := range s.relations[o.Type] {
			s.atoms = append(s.atoms, Atom{o, name})
		}
	}

	for _, sub := range q.Subjects {
		s.subjects[sub] = true
		s.types[sub.Type] = s.types[sub.Type] || sub.Relation == ""
	}

	for _, t := range tuples {
		r := s.relations[t.Object.Type][t.Relation]
		if r == nil || !allows(r, t) {
			continue
		}
		// An OpenFGA schema ignores a tuple with an invalid context. In other schemas, its caveat fails.
		if w.Schema.IsOpenFGA() && !w.hasValidContext(t) {
			continue
		}

		a := Atom{t.Object, t.Relation}
		s.facts[a] = append(s.facts[a], fact{t.Subject, w.caveatValue(q, t)})
	}
	return s
}

// visibleTuples returns the stored and contextual tuples that have not expired at q.Now. A contextual
// tuple replaces a stored tuple with the same key.
func (w *World) visibleTuples(q *graph.Query) []tuple.Tuple {
	all := map[tuple.Key]tuple.Tuple{}
	for _, t := range append(append([]tuple.Tuple(nil), w.Tuples...), q.Contextual...) {
		all[t.Key()] = t
	}
	var out []tuple.Tuple
	for t := range maps.Values(all) {
		if t.ExpireTime.IsZero() || q.Now < t.ExpireTime.UnixNano() {
			out = append(out, t)
		}
	}
	return out
}

// referencedObjects returns the set of objects that appear in q or in the tuples.
func referencedObjects(q *graph.Query, tuples []tuple.Tuple) map[tuple.Object]bool {
	objects := map[tuple.Object]bool{q.Object: true}
	for _, s := range q.Subjects {
		objects[s.Object()] = true
	}
	for _, t := range tuples {
		objects[t.Object] = true
		objects[t.Subject.Object()] = true
	}
	return objects
}

// allows reports whether one of r's type restrictions matches the subject, caveat and expiry of t.
func allows(r *schema.Relation, t tuple.Tuple) bool {
	for _, k := range r.Types {
		if k.Type == t.Subject.Type && k.Relation == t.Subject.Relation && k.Wildcard == t.Subject.IsWildcard() &&
			k.Caveat == t.Caveat && k.Expiration == !t.ExpireTime.IsZero() {
			return true
		}
	}
	return false
}

// hasValidContext reports whether all values in t's stored context match the parameter types of t's caveat.
func (w *World) hasValidContext(t tuple.Tuple) bool {
	if t.Context == "" {
		return true
	}
	stored, err := tuple.DecodeContext([]byte(t.Context))
	return err == nil && !w.Caveats[t.Caveat].IsMistyped(stored)
}

// caveatValue evaluates t's caveat. Values in t's stored context override those in q's context.
func (w *World) caveatValue(q *graph.Query, t tuple.Tuple) Value {
	if t.Caveat == "" {
		return Allowed
	}

	args := map[string]any{}
	maps.Copy(args, q.Context)
	if !w.hasValidContext(t) {
		return Failed
	}
	stored, _ := tuple.DecodeContext([]byte(t.Context))
	maps.Copy(args, stored)

	holds, missing, err := w.Caveats[t.Caveat].Eval(args)
	switch {
	case err != nil:
		return Failed
	case len(missing) > 0:
		return Conditional
	case holds:
		return Allowed
	}
	return Denied
}

// Subjects returns the subjects of the given type that q does not deny, with their values. It calls Solve
// once for each subject that appears in w or q, and ignores usersets.
func Subjects(w *World, q graph.Query, typ string) map[tuple.Subject]Value {
	out := map[tuple.Subject]Value{}
	for o := range referencedObjects(&q, append(w.visibleTuples(&q), q.Contextual...)) {
		if o.Type != typ || o.ID == tuple.Wildcard {
			continue
		}
		q.Subjects = []tuple.Subject{{Type: o.Type, ID: o.ID}}
		if v := Solve(w, &q)[Atom{q.Object, q.Permission}].Value(); v != Denied {
			out[q.Subjects[0]] = v
		}
	}
	return out
}
