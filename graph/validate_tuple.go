package graph

import (
	"slices"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// CheckTuple returns a *schema.NotAllowedError if the schema does not allow t. The caller must have
// validated the syntax of t's names and IDs. The context of t's caveat may omit parameters, but the values
// that it has must be of the right types.
func (g *Graph) CheckTuple(t tuple.Tuple) error {
	_, _, err := g.matchTuple(t)
	return err
}

// matchTuple returns the shape of t, and its trait if t has a caveat. It fails if the schema does not allow t.
func (g *Graph) matchTuple(t tuple.Tuple) (*shape, *trait, error) {
	sh := g.shapeOf(t.Object.Type, t.Relation, t.Subject)
	switch {
	case sh == nil:
		// The relation does not accept this kind of subject at all.
	case t.Caveat != "":
		i := slices.IndexFunc(sh.caveats, func(tr trait) bool {
			return tr.name == t.Caveat && tr.expiring == !t.ExpireTime.IsZero()
		})
		if i >= 0 {
			return sh, &sh.caveats[i], checkContext(&sh.caveats[i], t.Context)
		}
	case t.ExpireTime.IsZero() && sh.bare, !t.ExpireTime.IsZero() && sh.expiring:
		return sh, nil, nil
	}
	return nil, nil, g.schema.ExplainNotAllowed(t)
}

// shapeOf returns the shape for tuples with the given object type, relation and subject. It returns nil if
// the schema has no such shape.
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

	subjectForm := plain
	subjectProgram := int32(-1)
	switch {
	case s.IsWildcard():
		subjectForm = wildcard
	case s.Relation != "":
		subjectForm = userset
		subjectProgram, ok = g.types[subject].relations[s.Relation]
		if !ok {
			return nil
		}
	}

	shapes := g.programs[p].shapes
	for i := shapes.from; i < shapes.to; i++ {
		if sh := &g.shapes[i]; sh.form == subjectForm && sh.typ == subject && sh.program == subjectProgram {
			return sh
		}
	}
	return nil
}

// checkContext validates a tuple's JSON context against the caveat in tr. It returns a
// *schema.NotAllowedError if any argument is invalid.
func checkContext(tr *trait, context string) error {
	if context == "" {
		return nil
	}
	values, err := tuple.DecodeContext([]byte(context))
	if err != nil {
		return &schema.NotAllowedError{Kind: schema.InvalidContext, Field: "caveat.context", Value: context, Message: err.Error()}
	}
	for name, value := range values {
		if err := tr.caveat.ValidateArg(name, value); err != nil {
			return &schema.NotAllowedError{Kind: schema.InvalidContext, Field: "caveat.context", Value: name, Message: err.Error()}
		}
	}
	return nil
}

// Removed returns the tuple shapes that g allows but the new graph does not. Before changing the schema, the
// caller must verify that no such tuples are stored.
func (g *Graph) Removed(next *Graph) []store.EmptyShape { return g.removed(pace.Unpaced(), next) }

// Conflicts reports which stored data must be checked before the schema changes from g to the new graph. It
// returns the removed shapes, as Removed does, and the changed caveats, sorted by name.
//
// If allowUnused is true, a caveat may stop using a parameter even though tuples store values for it.
// Conflicts calls the Pauser regularly, and stops at its first error.
func (g *Graph) Conflicts(pause schema.Pauser, next *Graph, allowUnused bool) (removed []store.EmptyShape, changed []*CaveatChange, err error) {
	err = pace.Run(pause, func(pacer *pace.Pacer) error {
		removed = g.removed(pacer, next)
		changed = g.changedCaveats(pacer, next, allowUnused)
		return nil
	})
	return removed, changed, err
}

func (g *Graph) removed(pacer *pace.Pacer, next *Graph) []store.EmptyShape {
	var out []store.EmptyShape
	for names, sh := range g.allShapes {
		kept := next.shapeLike(names)
		pacer.Step(next.stepsToCompare(names, sh, kept))
		out = append(out, removedTraits(names, sh, kept)...)
	}
	return out
}

// stepsToCompare estimates the work of finding the old shape sh in g and comparing the traits of the two
// versions. The last argument is the version found in g, or nil.
func (g *Graph) stepsToCompare(names store.EmptyShape, sh, kept *shape) int {
	steps := 1
	if typ, ok := g.typeIndex[names.Type]; ok {
		if p, ok := g.types[typ].relations[names.Relation]; ok {
			steps += len(g.shapesOf(p)) / 16
		}
	}
	if kept != nil {
		steps += len(sh.caveats) * len(kept.caveats) / 16
	}
	return steps
}

// allShapes yields each shape that g allows, both by its names and in compiled form.
func (g *Graph) allShapes(yield func(store.EmptyShape, *shape) bool) {
	for p := range g.programs {
		shapes := g.programs[p].shapes
		for i := shapes.from; i < shapes.to; i++ {
			sh := &g.shapes[i]
			names := store.EmptyShape{
				Type:        g.types[g.programs[p].typ].name,
				Relation:    g.programs[p].name,
				SubjectType: g.types[sh.typ].name,
				Wildcard:    sh.form == wildcard,
			}
			if sh.form == userset {
				names.SubjectRelation = g.programs[sh.program].name
			}

			if !yield(names, sh) {
				return
			}
		}
	}
}

// shapeLike returns the shape that has the type and relation names of e, or nil if g has no such shape.
func (g *Graph) shapeLike(e store.EmptyShape) *shape {
	// Use a dummy subject ID. It does not affect the shape, as long as it is not the wildcard.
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

// removedTraits returns the combinations of caveat and expiry that a shape loses in a schema change. sh is
// the old version of the shape. The last argument is the new version, or nil if the shape was removed.
func removedTraits(names store.EmptyShape, sh, kept *shape) []store.EmptyShape {
	if kept == nil {
		names.AnyCaveat, names.AnyExpiring = true, true
		return []store.EmptyShape{names}
	}

	var out []store.EmptyShape
	addRemoved := func(caveat string, expiring bool) {
		e := names
		e.Caveat, e.Expiring = caveat, expiring
		out = append(out, e)
	}

	if sh.bare && !kept.bare {
		addRemoved("", false)
	}
	if sh.expiring && !kept.expiring {
		addRemoved("", true)
	}
	for _, t := range sh.caveats {
		if !kept.hasTrait(t) {
			addRemoved(t.name, t.expiring)
		}
	}
	return out
}
