package prove

import (
	"cmp"
	"slices"

	"github.com/pemba-authz/pemba/schema"
)

// A slot is a relation together with one kind of subject that it accepts, such as viewer with group#member.
// The subjects of its tuples are called the slot's children.
type slot struct {
	relation *member
	// These fields give the subjects' type and, for a userset, its relation.
	typ, userset string
}

// A fact is a statement about one object that the solver may choose to be true or false.
type fact struct {
	kind factKind
	slot slot
	// target is the relation or permission that is evaluated on the child. It is set only for childLacks,
	// childGrants and childGrantsEarlier.
	target *member
}

type factKind uint8

const (
	// isSubject means that the object is itself the subject of the check.
	isSubject factKind = iota
	// hasFalseCaveat means that the slot has a tuple whose caveat is false. Such a tuple affects only .all().
	hasFalseCaveat
	// hasWildcard means that the relation has a tuple with the wildcard of the subject's type.
	hasWildcard
	// childLacks means that some child does not grant the target.
	childLacks
	// childGrants means that some child grants the target.
	childGrants
	// childGrantsEarlier is like childGrants, but the child must grant the target by a shorter derivation
	// than this object needs for the demand's focus. This keeps a grant from justifying itself through a
	// cycle.
	childGrantsEarlier
)

// An input pairs a fact with the solver variable that represents it.
type input struct {
	fact
	literal literal
}

// A term stands for the truth value of a relation or permission on the formula's object.
type term struct {
	member *member
	// isFounded is true if recursive grants must be well-founded. The term then uses childGrantsEarlier
	// instead of childGrants for its recursive dependencies.
	isFounded bool
}

// A formula is a propositional formula about one object. It defines the object's relations and permissions in
// terms of facts about its tuples.
type formula struct {
	search *search
	solver *solver
	// inputs lists the facts in the order in which the solver tries to make them false.
	inputs []input
	facts  map[fact]literal
	terms  map[term]literal

	// open holds the terms whose translation is in progress.
	open map[term]openTerm
	// low is the depth of the outermost unfinished term that the current term refers to. It decides whether
	// the result can be cached.
	low int
	// negations counts how many enclosing exclusions subtract the current term.
	negations int
	// nesting is the recursion depth of the translation, counted in expressions.
	nesting int
}

// maxNesting limits the recursion depth of a translation, to bound the stack.
const maxNesting = 10_000

type openTerm struct {
	depth, negations int
}

// newFormula returns a formula whose solutions describe the objects that meet d. The caller must still find
// the children that a solution requires.
func newFormula(s *search, d demand) *formula {
	f := &formula{search: s, solver: newSolver(s.budget), facts: map[fact]literal{}, terms: map[term]literal{}, open: map[term]openTerm{}}
	for _, c := range d.conditions {
		l := f.term(term{member: c.member, isFounded: c.member == d.focus && c.isGranted})
		if !c.isGranted {
			l = l.not()
		}
		f.require(l)
	}
	slices.SortStableFunc(f.inputs, func(a, b input) int { return cmp.Compare(a.rank(), b.rank()) })
	return f
}

// rank orders facts by how readable they make a counterexample. Tuples that name the subject directly are
// best, followed by wildcards, usersets and arrows.
func (f fact) rank() int {
	switch {
	case f.kind == isSubject:
		return 0
	case f.kind == hasWildcard:
		return 3
	case f.kind == childGrants && f.target.Name == self:
		return 4
	case f.slot.userset != "":
		return 2
	}
	return 1
}

// solve reports whether the formula has a solution.
func (f *formula) solve() bool {
	order := make([]literal, len(f.inputs))
	for i, in := range f.inputs {
		order[i] = in.literal
	}
	return f.solver.solve(order)
}

// isTrue returns the value of an input in the solution.
func (f *formula) isTrue(in input) bool { return f.solver.isTrue[in.literal] }

// require adds a clause that requires at least one of the literals to be true.
func (f *formula) require(literals ...literal) { f.solver.add(f.search.editClause(literals)) }

// fact returns the variable of a fact.
func (f *formula) fact(key fact) literal {
	f.search.budget.spend(allocationSteps / 4)
	l, isKnown := f.facts[key]
	if isKnown {
		return l
	}
	l = f.solver.newVariable()
	f.facts[key] = l
	f.inputs = append(f.inputs, input{key, l})
	if key.kind == childGrantsEarlier {
		key.kind = childGrants
		f.require(l.not(), f.fact(key))
	}
	return l
}

// or returns a literal for the disjunction of the given literals. It takes ownership of the slice.
func (f *formula) or(literals []literal) literal {
	literals = slices.DeleteFunc(literals, func(l literal) bool { return l == never })
	switch {
	case len(literals) == 0:
		return never
	case len(literals) == 1:
		return literals[0]
	case slices.Contains(literals, always):
		return always
	}
	result := f.solver.newVariable()
	for _, l := range literals {
		f.require(l.not(), result)
	}
	f.require(append(literals, result.not())...)
	return result
}

// and returns a literal for the conjunction of the given literals. It takes ownership of the slice.
func (f *formula) and(literals ...literal) literal {
	for i, l := range literals {
		literals[i] = l.not()
	}
	return f.or(literals).not()
}

// term returns a literal that equals t.
//
// Permissions on one object may refer to each other in a cycle. A permission never needs itself in its
// shortest derivation, so a recursive reference to an unfinished term counts as false. A result that relies
// on this assumption is valid only inside that term, and is not cached.
func (f *formula) term(t term) literal {
	f.search.budget.spend(allocationSteps)
	if l, isKnown := f.terms[t]; isKnown {
		return l
	}
	if o, isOpen := f.open[t]; isOpen {
		if o.negations != f.negations {
			f.search.budget.giveUp("%s#%s depends on its own exclusion on the same object", t.member.typ, t.member.Name)
		}
		f.low = min(f.low, o.depth)
		return never
	}
	depth := len(f.open)
	outerLow := f.low
	f.open[t] = openTerm{depth: depth, negations: f.negations}
	f.low = unconditional
	l := f.expr(t, t.member.Expr())
	delete(f.open, t)
	if f.low >= depth {
		f.terms[t] = l
	}
	f.low = min(f.low, outerLow)
	return l
}

// expr translates e, a subexpression of t, to a literal.
func (f *formula) expr(t term, e schema.Expr) literal {
	f.search.budget.spend(1)
	if f.nesting == maxNesting {
		f.search.budget.giveUp("more than %d permissions and operators are nested on one object", maxNesting)
	}
	f.nesting++
	defer func() { f.nesting-- }()

	switch e := e.(type) {
	case *schema.Nil:
		return never
	case *schema.Self:
		if t.member.typ != f.search.subjectType {
			return never
		}
		return f.fact(fact{kind: isSubject})
	case *schema.Ref:
		m := f.search.problem.member(t.member.typ, e.Name)
		return f.term(term{member: m, isFounded: t.isFoundedOn(m)})
	case *schema.This:
		return f.direct(t)
	case *schema.Arrow:
		return f.arrow(t, e)
	case *schema.Union:
		return f.or(f.exprs(t, e.Children))
	case *schema.Intersection:
		return f.and(f.exprs(t, e.Children)...)
	case *schema.Exclusion:
		base := f.expr(t, e.Base)
		f.negations++
		minus := f.expr(t, e.Subtract)
		f.negations--
		return f.and(base, minus.not())
	}
	panic(unhandled(e))
}

func (f *formula) exprs(t term, children []schema.Expr) []literal {
	literals := make([]literal, len(children))
	for i, child := range children {
		literals[i] = f.expr(t, child)
	}
	return literals
}

// isFoundedOn reports whether t needs a well-founded derivation of m. This applies only if t.isFounded is set
// and the dependency is recursive, which means that both are in the same strongly connected component.
func (t term) isFoundedOn(m *member) bool { return t.isFounded && m.component == t.member.component }

// direct returns a literal that is true if the tuples of the relation t grant the subject.
func (f *formula) direct(t term) literal {
	var ways []literal
	for _, r := range t.member.Types {
		f.search.budget.spend(1)
		s := slot{relation: t.member, typ: r.Type, userset: r.Relation}
		switch {
		case r.Relation != "":
			ways = append(ways, f.childGrants(t, s, r.Relation))
		case r.Type != f.search.subjectType:
			// These tuples cannot name the subject.
		case r.Wildcard:
			ways = append(ways, f.fact(fact{kind: hasWildcard, slot: s}))
		case !f.search.excludesSubject(s):
			ways = append(ways, f.childGrants(t, s, self))
		}
	}
	return f.or(ways)
}

// childGrants returns a literal that is true if some child in the slot s grants the target.
func (f *formula) childGrants(t term, s slot, target string) literal {
	m := f.search.problem.member(s.typ, target)
	switch {
	case m == nil:
		return never
	case t.isFoundedOn(m):
		return f.fact(fact{kind: childGrantsEarlier, slot: s, target: m})
	}
	return f.fact(fact{kind: childGrants, slot: s, target: m})
}

// arrow returns a literal that is true if the arrow a grants the subject. If a tuple on the arrow's left side
// has a userset, the userset's relation is ignored.
func (f *formula) arrow(t term, a *schema.Arrow) literal {
	tupleset := f.search.problem.member(t.member.typ, a.Tupleset)
	var grants, denials []literal
	for _, r := range tupleset.Types {
		f.search.budget.spend(allocationSteps / 4)
		s := slot{relation: tupleset, typ: r.Type, userset: r.Relation}
		grants = append(grants, f.childGrants(t, s, a.Target))
		// A single relation has at most one child, so .all() is equivalent to an ordinary arrow.
		if !a.All || tupleset.isSingle {
			continue
		}
		// If the child's type lacks the target, the child grants nobody.
		target := cmp.Or(f.search.problem.member(r.Type, a.Target), f.search.problem.nobody)
		denials = append(denials, f.fact(fact{kind: childLacks, slot: s, target: target}))
		if r.Caveat != "" {
			denials = append(denials, f.fact(fact{kind: hasFalseCaveat, slot: s}))
		}
	}
	return f.and(f.or(grants), f.or(denials).not())
}
