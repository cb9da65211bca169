package iam

import (
	"iter"
	"slices"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// effectiveBinding is a binding that applies to a subject on a resource, and the tuples that
// prove it: while all of them exist, the binding applies.
type effectiveBinding struct {
	BindingAt
	keys []tuple.Key
}

// membership maps each identity of a subject (itself, its groups, system groups) to
// the tuple that proves it. nil means that no tuple is needed.
type membership map[tuple.Subject]*tuple.Key

// memberships returns all identities of a subject.
func (s *Service) memberships(v *authz.ReservedView, who Subject) (membership, error) {
	if who == (Subject{System, AllUsers}) {
		return membershipOf(v, anonymous.subjects), nil
	}
	implied, err := s.implied(v, who)
	if err != nil {
		return nil, err
	}
	return membershipOf(v, append([]tuple.Subject{who.tuple(), allUsers}, implied...)), nil
}

// membershipOf returns a subject with its system groups, and the groups that contain the
// subject, which comes first.
func membershipOf(v *authz.ReservedView, identities []tuple.Subject) membership {
	m := membership{}
	for _, t := range identities {
		m[t] = nil
	}
	t := identities[0]
	for g := range v.Tuples(tuple.Filter{Type: groupType, Relation: memberRelation, SubjectType: t.Type, SubjectID: t.ID, SubjectRelation: plain(t)}) {
		k := g.Key()
		m[Subject{GroupSubject, g.Object.ID}.tuple()] = &k
	}
	return m
}

func plain(t tuple.Subject) string {
	if t.Relation == "" {
		return tuple.Plain
	}
	return t.Relation
}

// effectiveBindings yields the bindings that apply to any identity in m on a path, nearest
// first.
func (m membership) effectiveBindings(v *authz.ReservedView, path []Resource) iter.Seq[effectiveBinding] {
	return func(yield func(effectiveBinding) bool) {
		var above []tuple.Key
		for i, on := range path {
			if i > 0 {
				above = append(above, path[i-1].below(on).Key())
			}
			for _, t := range m.bindingsOn(v, on) {
				keys := append(above[:len(above):len(above)], t.Key())
				if group := m[t.Subject]; group != nil {
					keys = append(keys, *group)
				}
				if !yield(effectiveBinding{bindingOf(t), keys}) {
					return
				}
			}
		}
	}
}

// bindingsOn returns the tuples of the bindings that apply on a resource itself, sorted by role
// and subject.
func (m membership) bindingsOn(v *authz.ReservedView, on Resource) []tuple.Tuple {
	var out []tuple.Tuple
	for t := range v.TuplesOf(on.object(), isRole) {
		if _, applies := m[t.Subject]; applies {
			out = append(out, t)
		}
	}
	slices.SortFunc(out, func(a, b tuple.Tuple) int { return compareBindings(bindingOf(a).Binding, bindingOf(b).Binding) })
	return out
}
