package impact

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A model is the schema-level plan of a comparison. It records which relations and permissions a change
// affects directly, and the dependencies along which the change can spread.
type model struct {
	// sides holds the state before the change at index 0, and after it at index 1.
	sides [2]*side
	// These maps index the same dependency edges in both directions: the first by edge.dependent, and the
	// second by edge.used.
	uses, usedBy map[Member][]edge
	// readers holds, for each relation, the expressions that read its tuples.
	readers map[Member][]reader
	causes  map[Member][]cause
}

// side is the state either before or after the change: a schema, and overrides of the stored tuples.
type side struct {
	graph     *graph.Graph
	types     map[string]bool
	relations map[Member]*schema.Relation
	overrides []graph.Override
}

// An edge records that one relation or permission depends on another, in the old or the new schema.
type edge struct {
	used, dependent Member
	// via is the relation that links the dependent object to the object that it depends on. It is empty for a
	// dependency within one object.
	via string
	// isArrow is true if the dependency is an arrow, and false if it is a userset.
	isArrow bool
}

// filter returns a filter for the tuples that lead along e to the given atom.
func (e *edge) filter(used atomKey) tuple.Filter {
	f := tuple.Filter{Type: e.dependent.Type, Relation: e.via, SubjectType: used.object.Type, SubjectID: used.object.ID}
	if !e.isArrow {
		f.SubjectRelation = used.name
	}
	return f
}

// A reader is a part of an expression that reads tuples. It is either an arrow or a relation's direct
// subjects.
type reader struct {
	member Member
	// target is the right side of an arrow. It is empty if the tuples grant access to their own subjects.
	target string
	// isAll is set if the arrow is .all().
	isAll bool
}

// A cause is a set of tuples whose contribution to a relation or permission may be altered by the change.
// Causes are the starting points of a search. At first, a difference can arise only on the objects of these
// tuples, and only for the subjects that they lead to.
type cause struct {
	reader
	// relation is the relation of the tuples. If it is empty, the cause is the expression "self", which
	// concerns every object of the type.
	relation string
	// tuples lists the tuples of the cause. If it is nil, the cause consists of the relation's stored tuples.
	tuples []tuple.Tuple
	// selects, if not nil, filters the stored tuples.
	selects func(t tuple.Tuple) bool
}

// newModel collects the edges of both schemas and the causes of the change that q describes.
func newModel(ctx context.Context, v store.View, q *Query) (*model, error) {
	m := &model{uses: map[Member][]edge{}, usedBy: map[Member][]edge{}, readers: map[Member][]reader{}, causes: map[Member][]cause{}}
	added := addedSet{edges: map[edge]bool{}, readers: map[relationReader]bool{}}
	for i, g := range []*graph.Graph{q.Old, q.New} {
		m.sides[i] = newSide(g)
		if i == 1 && q.New == q.Old {
			// Both sides have the same schema, and its edges have already been added.
			break
		}

		for _, d := range m.sides[i].graph.Schema().Definitions {
			for _, r := range d.Relations {
				if err := pause(ctx, q.Scheduler); err != nil {
					return nil, err
				}
				member := Member{d.Name, r.Name}
				m.addEdges(m.sides[i], member, m.sides[i].body(member), added)
			}
		}
	}

	m.addTupleCauses(v, q)
	return m, m.addSchemaCauses(ctx, v, q)
}

func newSide(g *graph.Graph) *side {
	// Lowering turns each chain of arrows into helper permissions, so the search needs no special case for
	// chains.
	g = g.Lowered()
	s := &side{graph: g, types: map[string]bool{}, relations: map[Member]*schema.Relation{}}
	for _, d := range g.Schema().Definitions {
		s.types[d.Name] = true
		for _, r := range d.Relations {
			s.relations[Member{d.Name, r.Name}] = r
		}
	}
	return s
}

// body returns the expression of a member. It returns *schema.Nil if this schema lacks the member.
func (s *side) body(m Member) schema.Expr {
	if r := s.relations[m]; r != nil {
		return r.Expr()
	}
	return &schema.Nil{}
}

// addedSet holds the edges and readers that addEdges has recorded, so that it records each only once.
type addedSet struct {
	edges   map[edge]bool
	readers map[relationReader]bool
}

// relationReader is a reader together with the relation that it reads.
type relationReader struct {
	relation Member
	reader   reader
}

// addEdges records the dependencies of e, and the relations that e reads. e is part of the given member's
// expression.
func (m *model) addEdges(s *side, dependent Member, e schema.Expr, added addedSet) {
	use := func(e edge) {
		if !added.edges[e] && s.relations[e.used] != nil {
			added.edges[e] = true
			m.uses[dependent] = append(m.uses[dependent], e)
			m.usedBy[e.used] = append(m.usedBy[e.used], e)
		}
	}
	read := func(relation Member, r reader) {
		if key := (relationReader{relation, r}); !added.readers[key] {
			added.readers[key] = true
			m.readers[relation] = append(m.readers[relation], r)
		}
	}

	switch e := e.(type) {
	case *schema.Ref:
		use(edge{used: Member{dependent.Type, e.Name}, dependent: dependent})
	case *schema.This:
		read(dependent, reader{member: dependent})
		for _, t := range s.relations[dependent].Types {
			use(edge{used: Member{t.Type, t.Relation}, dependent: dependent, via: dependent.Name})
		}
	case *schema.Arrow:
		tupleset := Member{dependent.Type, e.Tupleset}
		read(tupleset, reader{member: dependent, target: e.Target, isAll: e.All})
		for _, t := range s.relations[tupleset].Types {
			use(edge{used: Member{t.Type, e.Target}, dependent: dependent, via: e.Tupleset, isArrow: true})
		}
	default:
		for _, c := range schema.Children(e) {
			m.addEdges(s, dependent, c, added)
		}
	}
}

// addChangedTuples adds a cause to each member that reads the tuples of a relation.
func (m *model) addChangedTuples(relation Member, tuples []tuple.Tuple, selects func(tuple.Tuple) bool) {
	for _, r := range m.readers[relation] {
		m.causes[r.member] = append(m.causes[r.member], cause{reader: r, relation: relation.Name, tuples: tuples, selects: selects})
	}
}

// addTupleCauses registers each write or deletion in q.Tuples as a cause, and as an override in the state
// after the change. It skips no-ops.
func (m *model) addTupleCauses(v store.View, q *Query) {
	for _, t := range q.Tuples {
		if !IsNoop(v, t, q.Now) {
			m.sides[1].overrides = append(m.sides[1].overrides, t)
			m.addChangedTuples(Member{t.Object.Type, t.Relation}, []tuple.Tuple{t.Tuple}, nil)
		}
	}
}

// IsNoop reports whether o would change nothing: it writes a tuple that is already stored in the same form,
// or it deletes a tuple that does not exist or has expired.
func IsNoop(v store.View, o graph.Override, now int64) bool {
	old, exists := v.Stored(o.Key())
	if o.Effect == graph.EffectHide {
		return !exists || hasExpired(old, now)
	}
	return exists && old == o.Tuple
}

func hasExpired(t tuple.Tuple, now int64) bool { return unixnano.HasPassed(t.ExpireTime, now) }

// isUsed reports whether any other member of the schema uses the relation. An unused relation is presumably
// meant to be checked directly.
func (m *model) isUsed(relation Member) bool {
	return slices.ContainsFunc(m.usedBy[relation], func(e edge) bool { return e.dependent != relation }) ||
		slices.ContainsFunc(m.readers[relation], func(r reader) bool { return r.member != relation })
}

// targets returns the permissions to compare, which are the permissions that depend on a cause, directly or
// indirectly.
func (m *model) targets(q *Query) []Permission {
	isReached := map[Member]bool{}
	var work []Member
	for member := range m.causes {
		isReached[member] = true
		work = append(work, member)
	}
	for i := 0; i < len(work); i++ {
		for _, e := range m.usedBy[work[i]] {
			if !isReached[e.dependent] {
				isReached[e.dependent] = true
				work = append(work, e.dependent)
			}
		}
	}

	// Select the affected members that applications are likely to check. List them in the order of the new
	// schema, followed by those that exist only in the old one.
	mayChange := changedMembers(q.Changes)
	var out []Permission
	for _, s := range []*side{m.sides[1], m.sides[0]} {
		for _, d := range s.graph.Schema().Definitions {
			hasPermissions := slices.ContainsFunc(d.Relations, func(r *schema.Relation) bool { return r.IsPermission() && !r.IsHelper() })
			for _, r := range d.Relations {
				member := Member{d.Name, r.Name}
				if !isReached[member] || r.IsHelper() || (s.graph.Schema().IsPrivate(r) && member != q.Relation) {
					continue
				}

				isComparable := r.Rewrite != nil || !hasPermissions || !m.isUsed(member) || member == q.Relation
				if isComparable && (q.Old == q.New || mayChange(member)) {
					// Clear the mark, so that a member that exists in both schemas is returned only once.
					isReached[member] = false
					out = append(out, Permission{Member: member, IsRelation: !r.IsPermission()})
				}
			}
		}
	}
	return out
}
