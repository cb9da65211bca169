package graph

import (
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// CheckTuple returns a *schema.NotAllowedError if the schema does not allow t. The caller must have
// validated the syntax of t's names and IDs. The context of t's caveat may omit parameters, but the values
// that it has must be of the right types.
func (g *Graph) CheckTuple(t tuple.Tuple) error {
	_, _, err := g.allows(t)
	return err
}

// allows returns the shape of t, and its trait if t has a caveat. It fails if the schema does not allow t.
func (g *Graph) allows(t tuple.Tuple) (*shape, *trait, error) {
	sh := g.shapeOf(t.Object.Type, t.Relation, t.Subject)
	switch {
	case sh == nil:
	case t.Caveat != "":
		i := slices.IndexFunc(sh.caveats, func(tr trait) bool {
			return tr.name == t.Caveat && tr.expiring == (t.Expires != 0)
		})
		if i >= 0 {
			return sh, &sh.caveats[i], checkContext(&sh.caveats[i], t.Context)
		}
	case t.Expires == 0 && sh.bare, t.Expires != 0 && sh.expiring:
		return sh, nil, nil
	}
	return nil, nil, g.schema.ExplainNotAllowed(t)
}

// shapeOf returns the shape of a tuple that gives subject s a relation on an object of type typ. It returns
// nil if the schema has no such shape.
func (g *Graph) shapeOf(typ, relation string, s tuple.Subject) *shape {
	t, ok := g.typeIndex[typ]
	subject, known := g.typeIndex[s.Type]
	if !ok || !known {
		return nil
	}
	p, ok := g.types[t].relations[relation]
	if !ok {
		return nil
	}
	f, behind := plain, int32(-1)
	switch {
	case s.IsWildcard():
		f = wildcard
	case s.Relation != "":
		f = userset
		behind, ok = g.types[subject].relations[s.Relation]
		if !ok {
			return nil
		}
	}
	all := g.programs[p].shapes
	for i := all.from; i < all.to; i++ {
		if sh := &g.shapes[i]; sh.form == f && sh.typ == subject && sh.program == behind {
			return sh
		}
	}
	return nil
}

func checkContext(tr *trait, context string) error {
	if context == "" {
		return nil
	}
	values, err := tuple.DecodeContext([]byte(context))
	if err != nil {
		return &schema.NotAllowedError{Kind: schema.InvalidContext, Field: "caveat.context", Value: context, Message: err.Error()}
	}
	for name, value := range values {
		if err := tr.caveat.Check(name, value); err != nil {
			return &schema.NotAllowedError{Kind: schema.InvalidContext, Field: "caveat.context", Value: name, Message: err.Error()}
		}
	}
	return nil
}

// Removed returns the shapes of tuples that g allows and next does not. A schema write must
// check that there are no such tuples.
func (g *Graph) Removed(next *Graph) []store.EmptyShape {
	var out []store.EmptyShape
	for whole, sh := range g.allShapes {
		out = append(out, removed(whole, sh, next.shapeLike(whole))...)
	}
	return out
}

// allShapes yields each shape that g allows, both by its names and in compiled form.
func (g *Graph) allShapes(yield func(store.EmptyShape, *shape) bool) {
	for p := range g.programs {
		all := g.programs[p].shapes
		for i := all.from; i < all.to; i++ {
			sh := &g.shapes[i]
			whole := store.EmptyShape{
				Type: g.types[g.programs[p].typ].name, Relation: g.programs[p].name,
				SubjectType: g.types[sh.typ].name, Wildcard: sh.form == wildcard,
			}
			if sh.form == userset {
				whole.SubjectRelation = g.programs[sh.program].name
			}
			if !yield(whole, sh) {
				return
			}
		}
	}
}

// shapeLike returns the shape that has the type and relation names of e, or nil if g has no such shape.
func (g *Graph) shapeLike(e store.EmptyShape) *shape {
	subject := tuple.Subject{Type: e.SubjectType, ID: "x", Relation: e.SubjectRelation}
	if e.Wildcard {
		subject.ID = tuple.Wildcard
	}
	return g.shapeOf(e.Type, e.Relation, subject)
}

// hasTrait reports whether sh allows the same caveat name and expiry as t, which may belong to another graph.
func (sh *shape) hasTrait(t trait) bool {
	return slices.ContainsFunc(sh.caveats, func(k trait) bool { return k.name == t.name && k.expiring == t.expiring })
}

// removed returns the combinations of caveat and expiry that the old shape sh allows and the new shape kept
// does not. whole holds the names of the shape. kept is nil if the new schema lacks the shape altogether.
func removed(whole store.EmptyShape, sh, kept *shape) []store.EmptyShape {
	if kept == nil {
		whole.AnyCaveat, whole.AnyExpiring = true, true
		return []store.EmptyShape{whole}
	}
	var out []store.EmptyShape
	gone := func(caveat string, expiring bool) {
		e := whole
		e.Caveat, e.Expiring = caveat, expiring
		out = append(out, e)
	}
	if sh.bare && !kept.bare {
		gone("", false)
	}
	if sh.expiring && !kept.expiring {
		gone("", true)
	}
	for _, t := range sh.caveats {
		if !kept.hasTrait(t) {
			gone(t.name, t.expiring)
		}
	}
	return out
}
