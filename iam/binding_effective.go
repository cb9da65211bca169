package iam

import (
	"iter"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// effectiveBinding is a binding that applies to a subject on a resource, either directly or
// through a group or an ancestor of the resource.
type effectiveBinding struct {
	BindingAt
	// keys are the tuples that make the binding apply: the parent tuples up to the binding's
	// resource, the binding itself, and the group membership if there is one.
	keys []tuple.Key
}

// membership is the set of identities through which a subject can receive roles: the subject itself, its
// groups and its system groups. For a group, the map value is the key of the membership tuple. For other
// identities it is nil.
type membership map[tuple.Subject]*tuple.Key

// memberships returns all identities of a subject.
func (s *Service) memberships(v *authz.ReservedView, who Subject) (membership, error) {
	if who == (Subject{System, AllUsers}) {
		return membershipOf(v, anonymous.subjects), nil
	}
	implied, err := s.systemGroups(v, who)
	if err != nil {
		return nil, err
	}
	return membershipOf(v, append([]tuple.Subject{who.tuple(), allUsers}, implied...)), nil
}

// membershipOf builds the membership of the subject identities[0]. The other identities are the
// subject's system groups. The ordinary groups are read from v.
func membershipOf(v *authz.ReservedView, identities []tuple.Subject) membership {
	m := membership{}
	for _, t := range identities {
		m[t] = nil
	}
	for g := range v.Tuples(membershipsOf(identities[0])) {
		k := g.Key()
		m[Subject{GroupSubject, g.Object.ID}.tuple()] = &k
	}
	return m
}

// membershipsOf returns a filter for the subject's group membership tuples.
func membershipsOf(subject tuple.Subject) tuple.Filter {
	return tuple.Filter{Type: groupType, Relation: memberRelation, SubjectType: subject.Type, SubjectID: subject.ID, SubjectRelation: relationFilter(subject)}
}

// relationFilter returns the tuple.Filter.SubjectRelation value that matches only the subject's relation. subject.Relation
// cannot be used directly, because an empty string in a filter matches every relation.
func relationFilter(subject tuple.Subject) string {
	if subject.Relation == "" {
		return tuple.NonUserset
	}
	return subject.Relation
}

// effectiveBindings yields the bindings that m's identities have on each element of path, in order. The path
// is a resource followed by its ancestors.
func (m membership) effectiveBindings(v *authz.ReservedView, path []Resource) iter.Seq[effectiveBinding] {
	return func(yield func(effectiveBinding) bool) {
		var above []tuple.Key
		for i, resource := range path {
			if i > 0 {
				above = append(above, path[i-1].parentTuple(resource).Key())
			}
			for _, t := range m.bindingsOn(v, resource) {
				b := bindingOf(t)
				keys := append(slices.Clip(above), t.Key())
				if group := m[b.Subject.tuple()]; group != nil {
					keys = append(keys, *group)
				}
				if !yield(effectiveBinding{b, keys}) {
					return
				}
			}
		}
	}
}

// bindingsOn returns the binding tuples that m's identities have on a resource, sorted by role and subject.
// Inherited bindings are not included.
func (m membership) bindingsOn(v *authz.ReservedView, resource Resource) []tuple.Tuple {
	var out []tuple.Tuple
	for t := range v.TuplesOf(resource.object(), isRole) {
		who := t.Subject
		if isCustomBinding(t) {
			who = customBindingOf(t).Subject.tuple()
		}
		if _, applies := m[who]; applies {
			out = append(out, t)
		}
	}
	slices.SortFunc(out, func(a, b tuple.Tuple) int { return compareBindings(bindingOf(a).Binding, bindingOf(b).Binding) })
	return out
}
