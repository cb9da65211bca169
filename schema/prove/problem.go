package prove

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/internal/scc"
	"github.com/pemba-authz/pemba/schema"
)

// These are the names of two permissions that the prover adds to the schema. They are not valid names, so
// they cannot clash with a user's permissions.
const (
	// goal is the name of a synthetic permission whose expression is the invariant.
	goal = "#goal"
	// self is the name of a synthetic permission on every type. It is true only if the object is the subject
	// itself.
	self = "#self"
)

// A problem is a schema and an invariant, indexed for the search.
type problem struct {
	// members holds the relations and permissions of all types, including the synthetic permissions.
	members map[schema.RelationName]*member
	// nobody is a permission that is always false.
	nobody *member
	// isLimited is true if the invariant has a "for" clause. The subject may then appear only in the tuples
	// of members that have mayNameSubject set.
	isLimited bool
	// subjectTypes lists the types of subjects that the explored members can grant. The search runs once for
	// each.
	subjectTypes []string
	// explored lists the relations and permissions that the invariant and its "for" clause depend on.
	explored []*schema.Relation
	// hasNegativeCycle is set if an explored member depends on itself through an exclusion or .all().
	hasNegativeCycle bool
	// cyclic lists the relations that the invariant depends on and that could form cycles in the data.
	cyclic []schema.RelationName
}

// A member is a relation or permission of one type.
type member struct {
	*schema.Relation
	typ string
	// id is unique within a problem.
	id             int
	mayNameSubject bool
	// isSingle is true if an object has at most one tuple in the relation. Relation.Types is then narrowed to
	// the subject types that a single relation allows.
	isSingle bool
	// component identifies the member's strongly connected component in the dependency graph. It is 0 until
	// the member is explored.
	component int
}

// An edge leads from a member to a member on which it depends.
type edge struct {
	to *member
	// tupleset is the left side of the arrow, if the edge belongs to one.
	tupleset            *member
	isSubtracted, isAll bool
	// isUserset is true if the edge follows a userset, such as group#member.
	isUserset bool
}

func newProblem(b *budget, s *schema.Schema, invariant *schema.Invariant) *problem {
	p := &problem{members: map[schema.RelationName]*member{}, isLimited: len(invariant.For) > 0}
	p.nobody = &member{Relation: &schema.Relation{Rewrite: &schema.Nil{}}}

	declare := func(typ string, r *schema.Relation) {
		b.spend(allocationSteps)
		p.members[schema.RelationName{Type: typ, Name: r.Name}] = &member{Relation: r, typ: typ, id: len(p.members) + 1}
	}
	selfPermission := &schema.Relation{Name: self, Rewrite: &schema.Self{}}
	for _, d := range schema.Lower(s.WithPermission(invariant.Type, &schema.Relation{Name: goal, Rewrite: invariant.Expr})).Definitions {
		declare(d.Name, selfPermission)
		for _, r := range d.Relations {
			declare(d.Name, r)
		}
	}

	p.limitTo(b, invariant.For)
	for _, name := range invariant.Single {
		m := p.members[name]
		b.spend(allocationSteps + len(m.Types))
		narrowed := *m.Relation
		narrowed.Types = slices.DeleteFunc(slices.Clone(m.Types), func(t schema.TypeRestriction) bool { return !t.FitsSingle() })
		m.Relation = &narrowed
		m.isSingle = true
	}

	e := &explorer{problem: p, budget: b, isSubjectType: map[string]bool{}, typeEdges: map[typeEdge]bool{}}
	e.finder = scc.New(e.successors)
	e.visit(p.member(invariant.Type, goal))
	p.cyclic = relationsOnCycles(b, e.typeEdges)

	// Explore the relations in the "for" clause only to find their subject types. The proof does not depend
	// on them, so ignore any negative cycles there.
	hasNegativeCycle := p.hasNegativeCycle
	for _, r := range invariant.For {
		e.visit(p.members[r])
	}
	p.hasNegativeCycle = hasNegativeCycle

	// Types such as "user" come first, because their counterexamples are the easiest to read.
	relations := map[string]int{}
	for _, d := range s.Definitions {
		if e.isSubjectType[d.Name] {
			p.subjectTypes = append(p.subjectTypes, d.Name)
			relations[d.Name] = len(d.Relations)
		}
	}
	slices.SortStableFunc(p.subjectTypes, func(a, b string) int { return cmp.Compare(relations[a], relations[b]) })
	return p
}

// member returns a relation or permission of a type, or nil if the type has none of this name.
func (p *problem) member(typ, name string) *member {
	return p.members[schema.RelationName{Type: typ, Name: name}]
}

// limitTo applies the "for" clause of an invariant. It sets mayNameSubject on the given relations, and on
// every relation that their usersets pass through.
func (p *problem) limitTo(b *budget, relations []schema.RelationName) {
	var queue []edge
	for _, r := range relations {
		m := p.members[r]
		m.mayNameSubject = true
		queue = p.appendEdges(b, queue, m, &schema.This{}, false)
	}
	isVisited := map[*member]bool{}
	for i := 0; i < len(queue); i++ {
		e := queue[i]
		if e.isSubtracted {
			continue
		}
		if e.tupleset != nil {
			e.tupleset.mayNameSubject = true
		}
		if !isVisited[e.to] {
			isVisited[e.to] = true
			e.to.mayNameSubject = true
			queue = p.appendEdges(b, queue, e.to, e.to.Expr(), false)
		}
	}
}

// appendEdges appends the dependencies of e, a subexpression of m, and returns the extended slice.
func (p *problem) appendEdges(b *budget, edges []edge, m *member, e schema.Expr, isSubtracted bool) []edge {
	add := func(next edge) {
		b.spend(allocationSteps)
		if next.to != nil {
			next.isSubtracted = isSubtracted
			edges = append(edges, next)
		}
	}

	b.spend(1)
	switch e := e.(type) {
	case *schema.Ref:
		add(edge{to: p.member(m.typ, e.Name)})
	case *schema.Self:
		add(edge{to: p.member(m.typ, self)})
	case *schema.This:
		for _, t := range m.Types {
			// A tuple with a plain subject or a wildcard grants that subject itself.
			add(edge{to: p.member(t.Type, cmp.Or(t.Relation, self)), isUserset: t.Relation != ""})
		}
	case *schema.Arrow:
		tupleset := p.member(m.typ, e.Tupleset)
		for _, t := range tupleset.Types {
			add(edge{to: p.member(t.Type, e.Target), tupleset: tupleset, isAll: e.All})
		}
	case *schema.Exclusion:
		edges = p.appendEdges(b, edges, m, e.Base, isSubtracted)
		edges = p.appendEdges(b, edges, m, e.Subtract, true)
	case *schema.Union, *schema.Intersection, *schema.Nil:
		for _, child := range schema.Children(e) {
			edges = p.appendEdges(b, edges, m, child, isSubtracted)
		}
	default:
		panic(unhandled(e))
	}
	return edges
}

// unhandled returns the panic message for a switch that lacks a case for e. Ignoring an expression
// could prove something false.
func unhandled(e schema.Expr) string { return fmt.Sprintf("prove: a switch does not handle %T", e) }

// An explorer finds the strongly connected components of the members that it visits.
type explorer struct {
	problem *problem
	budget  *budget
	finder  *scc.Finder[*member]
	// negated holds the negative dependencies of each member in the current visit. A dependency is negative
	// if it is subtracted or used in .all().
	negated       map[*member][]*member
	isSubjectType map[string]bool
	typeEdges     map[typeEdge]bool
}

// visit explores root and all that it depends on.
func (e *explorer) visit(root *member) {
	e.negated = map[*member][]*member{}
	e.finder.Component(root)
	for m, negated := range e.negated {
		m.component = e.finder.Component(m)
		if slices.ContainsFunc(negated, func(to *member) bool { return e.finder.Component(to) == m.component }) {
			e.problem.hasNegativeCycle = true
		}
	}
}

// successors records m as explored, and returns the members that it depends on directly.
func (e *explorer) successors(m *member) []*member {
	e.problem.explored = append(e.problem.explored, m.Relation)
	if m.Name == self {
		e.isSubjectType[m.typ] = true
	}
	var all, negated []*member
	for _, next := range e.problem.appendEdges(e.budget, nil, m, m.Expr(), false) {
		if step, isStep := typeEdgeOf(m, next); isStep {
			e.typeEdges[step] = true
		}
		all = append(all, next.to)
		if next.isSubtracted || next.isAll {
			negated = append(negated, next.to)
		}
	}
	e.negated[m] = negated
	return all
}
