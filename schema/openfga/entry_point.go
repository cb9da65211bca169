package openfga

import (
	"errors"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"
)

// An entrySearch checks that every relation has an entry point, which means that some tuple can grant
// it. A relation has an entry point if it accepts plain objects or a wildcard, or if it leads to a
// relation that does. A union needs one operand with an entry point. An intersection or a difference
// needs an entry point in every operand.
//
// The result must match OpenFGA's, whose depth-first search is stricter than that rule. During one
// visit to a type, OpenFGA enters each relation of the type only once. If the search reaches the
// relation again, the relation counts only if it directly accepted an object during that visit. If
// it is reached again as a userset, it does not count at all.
//
// The result for a relation therefore depends on the path to it, and in general cannot be cached. The
// exception is a "straight" search, which passes through no operator but unions and reaches no
// relation twice. Such a search always takes the same path, so its success is cached. That keeps the
// cost of long chains of relations linear.
type entrySearch struct {
	*validator
	// visits counts the visits to types so far. It gives each visit a unique number.
	visits int
	// isStraight is true if the current search can be cached. That is the case as long as it has passed only
	// through unions and has not reached any relation twice.
	isStraight bool
	// depth is the current recursion depth of the find method.
	depth int
	err   error
}

// check returns an error if r has no entry point or the search runs out of steps.
func (s *entrySearch) check(r *relation) error {
	s.isStraight = true
	if found := s.enter(r); found || s.err != nil {
		return s.err
	}
	return errors.New("no entrypoints defined: it must lead to a relation that accepts objects, without a loop")
}

// find reports whether u, which is r's rewrite or a part of it, has an entry point.
func (s *entrySearch) find(r *relation, u *openfgav1.Userset) bool {
	children := operands(u)
	if s.err == nil {
		s.err = s.spend(1)
	}
	if len(children) == 1 {
		s.err = errors.New("a union or intersection has less than 2 children")
	}
	if s.depth == maxPath {
		s.err = errPathTooLong
	}
	if s.err != nil {
		return false
	}
	s.depth++
	defer func() { s.depth-- }()
	if len(children) == 0 {
		return s.findInLeaf(r, u)
	}
	isUnion := u.GetUnion() != nil
	s.isStraight = s.isStraight && isUnion
	// A union succeeds with its first success. The other operators fail with their first failure.
	for _, child := range children {
		if s.find(r, child) == isUnion {
			return isUnion
		}
	}
	return !isUnion
}

// findInLeaf reports whether u, a leaf of r's rewrite, has an entry point. It marks r as visited. If the
// search is not already visiting r's type, it starts a new visit.
func (s *entrySearch) findInLeaf(r *relation, u *openfgav1.Userset) bool {
	if r.owner.visit == 0 {
		s.visits++
		r.owner.visit = s.visits
		defer func() { r.owner.visit = 0 }()
	}
	r.visit = r.owner.visit
	r.hasEntry = false

	switch u.GetUserset().(type) {
	case *openfgav1.Userset_ComputedUserset:
		return s.enter(r.owner.relations[u.GetComputedUserset().GetRelation()])
	case *openfgav1.Userset_TupleToUserset:
		tupleset, target := arrow(u)
		for _, accepted := range r.owner.relations[tupleset].subjects {
			s.steps++
			if next := accepted.typ.relations[target]; next != nil && s.enter(next) {
				return true
			}
		}
		return false
	}

	// The leaf stands for r's own tuples.
	for _, accepted := range r.subjects {
		s.steps++
		if accepted.userset == nil {
			r.hasEntry = true
			return true
		}
		if accepted.userset.isVisited() {
			s.isStraight = false
		} else if s.enter(accepted.userset) {
			return true
		}
	}
	return false
}

// enter reports whether r has an entry point. It searches r's rewrite, unless r was already visited or its
// result is cached.
func (s *entrySearch) enter(r *relation) bool {
	if r.isVisited() {
		s.isStraight = false
		return r.hasEntry
	}
	found := (s.isStraight && r.isStraight) || s.find(r, r.rewrite)
	r.isStraight = r.isStraight || (found && s.isStraight)
	return found
}

// isVisited reports whether the search has reached r during the current visit to r's type.
func (r *relation) isVisited() bool { return r.visit != 0 && r.visit == r.owner.visit }
