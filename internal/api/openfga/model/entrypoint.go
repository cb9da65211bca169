package model

import (
	"errors"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"
)

// entrySearch looks for entry points: a relation must lead to one that accepts objects or a
// wildcard. A union needs one operand with an entry point, the other operators need all.
//
// The verdict must be OpenFGA's, which is stricter than this rule. While its depth-first search is
// inside a type, it enters each relation of that type once. On the second arrival, a relation counts
// only if it has accepted objects itself, and never as a userset.
//
// So a result depends on the way to a relation, and cannot be cached. The exception is a straight
// search, which follows only the first operands of unions and meets no relation twice: it always
// takes the same way. Its results make chains of relations cost linear time.
type entrySearch struct {
	*validator
	visits     int  // of types, so far
	isStraight bool // the current search, so far
	err        error
}

func (s *entrySearch) check(r *relation) error {
	s.isStraight = true
	if found := s.enter(r); found || s.err != nil {
		return s.err
	}
	return errors.New("no entrypoints defined: it must lead to a relation that accepts objects, without a loop")
}

// find reports whether the part u of r's rewrite has an entry point.
func (s *entrySearch) find(r *relation, u *openfgav1.Userset) bool {
	children := operands(u)
	if s.err == nil {
		s.err = s.spend(1)
	}
	if len(children) == 1 {
		s.err = errors.New("a union or intersection has less than 2 children")
	}
	if s.err != nil {
		return false
	}
	if len(children) == 0 {
		return s.findInLeaf(r, u)
	}
	isUnion := u.GetUnion() != nil
	s.isStraight = s.isStraight && isUnion
	for _, child := range children {
		if s.find(r, child) == isUnion {
			return isUnion
		}
	}
	return !isUnion
}

func (s *entrySearch) findInLeaf(r *relation, u *openfgav1.Userset) bool {
	if r.of.visit == 0 {
		s.visits++
		r.of.visit = s.visits
		defer func() { r.of.visit = 0 }()
	}
	r.visit, r.hasEntry = r.of.visit, false
	switch u.GetUserset().(type) {
	case *openfgav1.Userset_ComputedUserset:
		return s.enter(r.of.relations[u.GetComputedUserset().GetRelation()])
	case *openfgav1.Userset_TupleToUserset:
		tupleset, target := arrow(u)
		for _, to := range r.of.relations[tupleset].subjects {
			s.steps++
			if next := to.of.relations[target]; next != nil && s.enter(next) {
				return true
			}
		}
		return false
	}
	for _, to := range r.subjects {
		s.steps++
		if to.userset == nil {
			r.hasEntry = true
			return true
		}
		if to.userset.isVisited() {
			s.isStraight = false
		} else if s.enter(to.userset) {
			return true
		}
	}
	return false
}

func (s *entrySearch) enter(r *relation) bool {
	if r.isVisited() {
		s.isStraight = false
		return r.hasEntry
	}
	found := s.isStraight && r.isStraight || s.find(r, r.rewrite)
	r.isStraight = r.isStraight || found && s.isStraight
	return found
}

func (r *relation) isVisited() bool { return r.visit != 0 && r.visit == r.of.visit }
