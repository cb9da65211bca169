package prove

import (
	"math"
	"slices"
)

// maxDepth limits the length of a chain of objects.
const maxDepth = 100

// unconditional is a value of searchResult.reliesOn. It marks a result that does not depend on any unfinished
// demand.
const unconditional = math.MaxInt

// A scope selects the tuple graphs that a search considers: only acyclic ones, or all.
type scope uint8

const (
	// acyclicData covers only tuples that form no cycle through usersets and arrows.
	acyclicData scope = iota
	// allData includes cyclic data. It can be used only if no permission is recursive through an exclusion or
	// .all().
	allData
)

// An object is a node in a counterexample. Objects may share children. If the scope is allData, they may also
// form cycles.
type object struct {
	typ       string
	isSubject bool
	links     []link
}

// A link is a tuple of an object. It has no child if its kind is hasWildcard.
type link struct {
	fact
	child *object
}

// A searchResult is the result of searching for an object that meets one demand.
type searchResult struct {
	// object is nil if there is no object that meets the demand.
	object *object
	// reliesOn is the depth of the outermost demand in search.path that the result depends on. The result is
	// valid only while that demand is in progress.
	reliesOn int
}

// An ancestor is a demand whose search is in progress.
type ancestor struct {
	demand demand
	key    string
	// object is the result that the search will return if it succeeds.
	object *object
	// isSmaller is true if the object must be smaller than its parent, for the purposes of induction. For
	// acyclicData, an object's size is its height in the graph. For allData, it is the length of the focus's
	// derivation.
	isSmaller bool
}

// A search looks for objects that meet demands, for one type of subject. A negative result is reliable: no
// such object exists in the search's scope. A positive result may be spurious, and must be confirmed by a
// real check.
type search struct {
	settings
	problem     *problem
	budget      *budget
	subjectType string
	scope       scope
	path        []ancestor
	// known caches the unconditional results, by demand. A nil value means that no object meets the demand.
	known map[string]*object
	// isCut is true once the search has used induction to prune a demand.
	isCut bool
}

// grant returns an object that grants m to the subject, or nil if there is none.
func (s *search) grant(m *member) *object {
	return s.find(newDemand(m.typ, s.problem.nobody, []condition{{m, true}}), false).object
}

// excludesSubject reports whether the invariant's "for" clause forbids tuples in the given slot from naming
// the subject.
func (s *search) excludesSubject(in slot) bool {
	return s.problem.isLimited && !in.relation.mayNameSubject && in.typ == s.subjectType && in.userset == ""
}

// find searches for an object that meets d. The object will be a child of the last object in s.path.
func (s *search) find(d demand, isSmaller bool) searchResult {
	s.budget.spend(allocationSteps + (1+len(s.path))*len(d.conditions))
	key := d.key()
	if o, isKnown := s.known[key]; isKnown {
		return searchResult{o, unconditional}
	}

	// Prune by induction. We may assume that each ancestor is the smallest object that meets its demand. A
	// smaller descendant therefore cannot meet that demand, too.
	for i, descends := len(s.path)-1, isSmaller; i >= 0 && descends; i-- {
		if d.implies(s.path[i].demand) {
			s.isCut = true
			return searchResult{nil, i}
		}
		descends = s.path[i].isSmaller
	}

	// Any other repeated demand may be met by a cycle in the data, so reuse the ancestor's object.
	if i := slices.IndexFunc(s.path, func(a ancestor) bool { return a.key == key }); i >= 0 {
		return searchResult{s.path[i].object, i}
	}

	depth := len(s.path)
	if depth == maxDepth {
		s.budget.giveUp("the proof needs a chain of more than %d objects", maxDepth)
	}
	o := &object{typ: d.typ}
	s.path = append(s.path, ancestor{demand: d, key: key, object: o, isSmaller: isSmaller})
	result := s.solve(d, o)
	s.path = s.path[:depth]

	if result.reliesOn >= depth {
		result.reliesOn = unconditional
		s.known[key] = result.object
	}
	return result
}

// solve searches for an object that meets d, and stores it in o. It builds a formula for d, and tries one
// solution after another until it can find all the children that a solution requires.
func (s *search) solve(d demand, o *object) searchResult {
	f := newFormula(s, d)
	reliesOn := unconditional
	for f.solve() {
		result := s.build(f, o)
		if result.object != nil {
			return result
		}
		reliesOn = min(reliesOn, result.reliesOn)
	}
	return searchResult{nil, reliesOn}
}

// build fills o with the tuples that the current solution of f requires. If a required child cannot exist,
// build adds a clause to f that rules out this solution, and returns no object.
func (s *search) build(f *formula, o *object) searchResult {
	*o = object{typ: o.typ}
	reliesOn := unconditional
	for _, in := range f.inputs {
		switch {
		case !f.isTrue(in):
			// A false fact needs no tuple.
		case in.kind == isSubject:
			o.isSubject = true
		case in.kind == hasWildcard:
			o.links = append(o.links, link{fact: in.fact})
		case in.kind == hasFalseCaveat:
			o.links = append(o.links, link{in.fact, &object{typ: in.slot.typ}})
		case in.kind == childGrants && isGrantedEarlier(f, in.fact):
			// The child that is found for childGrantsEarlier also satisfies this fact.
		case s.forbidSecondSlot(f, in):
			return searchResult{nil, unconditional}
		default:
			limits := s.limitsOf(f, in)
			child := s.findChild(in.fact, limits)
			if child.object == nil {
				return s.forbid(f, in, limits, child)
			}

			// A single relation needs only one link, because any child found for it satisfies all of its true
			// facts.
			hasChild := in.slot.relation.isSingle && slices.ContainsFunc(o.links, func(l link) bool { return l.slot == in.slot })
			if !hasChild {
				o.links = append(o.links, link{in.fact, child.object})
			}
			reliesOn = min(reliesOn, child.reliesOn)
		}
	}
	return searchResult{o, reliesOn}
}

// isGrantedEarlier reports whether the childGrantsEarlier variant of a fact is true in the current solution
// of f.
func isGrantedEarlier(f *formula, key fact) bool {
	key.kind = childGrantsEarlier
	l, exists := f.facts[key]
	return exists && f.solver.isTrue[l]
}

// forbidSecondSlot enforces that a single relation has only one tuple. It reports whether the current
// solution gives the input's relation another child in a different slot. If so, it adds a clause that forbids
// this combination.
func (s *search) forbidSecondSlot(f *formula, wanted input) bool {
	if !wanted.slot.relation.isSingle {
		return false
	}
	s.budget.spend(len(f.inputs))
	for _, in := range f.inputs {
		if in.slot.relation == wanted.slot.relation && in.slot != wanted.slot && f.isTrue(in) {
			f.require(wanted.literal.not(), in.literal.not())
			return true
		}
	}
	return false
}

// A limit is a condition that a child must meet because of the value of another fact.
type limit struct {
	condition
	// unless is a literal that would lift the condition if it were true. It is false in the current solution.
	unless literal
}

// limitsOf returns the extra conditions on the child that satisfies the given input. They come from the other
// facts about the same slot.
//
// A false fact constrains every child. For example, if "some child grants view" is false, then every child
// must lack view. In a single relation, a true fact also constrains the child, because there is only one.
func (s *search) limitsOf(f *formula, wanted input) (limits []limit) {
	s.budget.spend(len(f.inputs))
	for _, in := range f.inputs {
		switch {
		case in.slot != wanted.slot || in == wanted || (in.kind != childGrants && in.kind != childLacks):
			// The fact says nothing more about this child.
		case !f.isTrue(in):
			limits = append(limits, limit{condition{in.target, in.kind == childLacks}, in.literal})
		case in.slot.relation.isSingle:
			limits = append(limits, limit{condition{in.target, in.kind == childGrants}, in.literal.not()})
		}
	}
	return limits
}

// findChild searches for a child that satisfies the given fact and all the limits.
func (s *search) findChild(wanted fact, limits []limit) searchResult {
	conditions := []condition{{wanted.target, wanted.kind != childLacks}}
	for _, l := range limits {
		conditions = append(conditions, l.condition)
	}
	if s.excludesSubject(wanted.slot) {
		conditions = append(conditions, condition{s.problem.member(s.subjectType, self), false})
	}
	focus := s.problem.nobody
	if s.scope == allData && wanted.kind != childLacks {
		focus = wanted.target
	}
	return s.find(newDemand(wanted.slot.typ, focus, conditions), s.scope == acyclicData || wanted.kind == childGrantsEarlier)
}

// forbid adds a clause so that a failed search for a child is not repeated. The clause says that either the
// input is false, or one of the limits is lifted.
//
// Limits that did not cause the failure are left out of the clause. Otherwise the solver would try all their
// combinations.
func (s *search) forbid(f *formula, wanted input, limits []limit, failure searchResult) searchResult {
	for i := len(limits) - 1; i >= 0 && len(limits) > 1; i-- {
		fewer := slices.Delete(slices.Clone(limits), i, i+1)
		child := s.findChild(wanted.fact, fewer)
		if child.object == nil {
			limits = fewer
			failure = child
		}
	}
	literals := []literal{wanted.literal.not()}
	for _, l := range limits {
		literals = append(literals, l.unless)
	}
	f.require(literals...)
	return failure
}
