package oracle

import (
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// A kind is a relation or permission of a type, such as doc#view. With an empty relation, it stands for the
// type's plain objects.
type kind struct{ typ, relation string }

// upperBound returns an atom's initial upper bound. The bound is Allowed if the schema permits a chain of
// tuples from the atom to one of the query's subjects, and Denied otherwise. The first call computes
// q.admitted.
func (q *queryView) upperBound(schema *schema.Schema, a Atom) Value {
	if q.admitted == nil {
		q.findAdmitted(schema)
	}
	if q.admitted[kind{a.Object.Type, a.Relation}] {
		return Allowed
	}
	return Denied
}

// findAdmitted sets q.admitted to the kinds of the query's subjects, and to all kinds that lead to them.
func (q *queryView) findAdmitted(schema *schema.Schema) {
	q.admitted = map[kind]bool{}
	for sub := range q.subjects {
		q.admitted[kind{sub.Type, sub.Relation}] = true
	}

	for changed := true; changed; {
		changed = false
		for _, d := range schema.Definitions {
			for _, r := range d.Relations {
				if k := (kind{d.Name, r.Name}); !q.admitted[k] && q.leadsToSubject(d.Name, r, r.Rewrite) {
					q.admitted[k] = true
					changed = true
				}
			}
		}
	}
}

// leadsToSubject reports whether e refers to a kind in q.admitted. The expression is part of relation r of
// the given type. If e is nil or "_this", the subject types of r are examined instead.
func (q *queryView) leadsToSubject(typ string, r *schema.Relation, e schema.Expr) bool {
	operandLeads := func(e schema.Expr) bool { return q.leadsToSubject(typ, r, e) }
	switch e := e.(type) {
	case *schema.Ref:
		return q.admitted[kind{typ, e.Name}]
	case *schema.Arrow:
		return slices.ContainsFunc(q.relations[typ][e.Tupleset].Types, func(t schema.TypeRestriction) bool {
			if rest := e.Rest(); rest != nil {
				return q.relations[t.Type][rest.Tupleset] != nil && q.leadsToSubject(t.Type, r, rest)
			}
			return q.relations[t.Type][e.Target] != nil && q.admitted[kind{t.Type, e.Target}]
		})
	case *schema.Self:
		return q.admitted[kind{typ, ""}]
	case *schema.Union:
		return slices.ContainsFunc(e.Children, operandLeads)
	case *schema.Intersection:
		return slices.ContainsFunc(e.Children, operandLeads)
	case *schema.Exclusion:
		return operandLeads(e.Base)
	case *schema.Nil:
		return false
	}

	return slices.ContainsFunc(r.Types, func(t schema.TypeRestriction) bool { return q.admitted[kind{t.Type, t.Relation}] })
}

// Objects returns the value of the relation on each object of type typ, omitting denied objects.
func (t Table) Objects(typ, relation string) map[tuple.Object]Value {
	out := map[tuple.Object]Value{}
	for a, b := range t {
		if a.Object.Type == typ && a.Relation == relation && b.Value() != Denied {
			out[a.Object] = b.Value()
		}
	}
	return out
}
