package graph

import (
	"slices"
	"sync"

	"github.com/pemba-authz/pemba/store"
)

// This file decides whether writes can have changed the decision of a check. The cache uses it to validate its
// entries.
//
// A check uses a tuple in one of two ways. It either compares the tuple's subject with its own subjects, or it
// follows the tuple to another object, through a userset, an arrow or .all(). The schema determines which shapes
// a permission compares and which it follows (compile_dependencies.go). A written or deleted tuple matters only if both of
// these hold:
//
//  1. Its object is reachable from the checked object by followed tuples, even expired or caveated ones.
//  2. It is followed, or it is compared and names one of the check's subjects or their wildcard.
//
// For example, let view = (viewer + folder->view) - banned, let doc:a be in folder:f, and let the members of
// group:eng be viewers of folder:f. The check doc:a#view@user:ann reaches doc:a, folder:f and group:eng. So:
//
//	doc:b#folder@folder:f             does not matter, because doc:b is not reachable
//	group:ops#member@user:ann         does not matter, because group:ops is not reachable
//	group:eng#member@user:bob         does not matter, because it is compared and does not name ann
//	doc:a#banned@user:*               matters, because it names ann's wildcard
//	folder:f#viewer@group:ops#member  matters, because it is followed (but see below)
//
// To see why this is sufficient, suppose that no tuple that matters has changed between two revisions. Then the
// checked object has the same followed tuples at both. By induction, so has every object that they lead to, and
// both revisions have the same reachable objects. These objects also have the same tuples that name the
// subjects. The schema defines the decision by nothing else, so it is the same at both revisions, for every time
// and context. The argument does not depend on what a walk happened to read. So it covers tuples that did not
// exist yet, and no optimization of the walk can break it.
//
// One refinement keeps changes to other people's groups from invalidating everybody's results. Suppose that ann is
// in the same groups at both revisions, and that group:ops is not among them. Then a tuple with the subject
// group:ops#member gives her nothing at either revision, unless an arrow follows it. The argument above still
// holds if we leave out all such tuples, so they do not matter. This applies only to group relations (search_groups.go).

// shapesPerLookup converts the work on the schema into lookups: looking at this many shapes costs about as much
// as one lookup in the store.
const shapesPerLookup = 16

// changeSearch holds the reusable memory of IsUnchanged.
type changeSearch struct {
	// names lists the subjects and their wildcards, followed by the groups that findGroups has found.
	names []typedObject
	// changes lists what has changed somewhere in the tenant, and would matter on a reachable object.
	changes []change
	// followed lists the shapes that can lead to an object with such a change.
	followed []dependency
	seen     table
	queue    []typedObject
}

// A change describes tuples of one shape. A subject of 0 stands for any subject.
type change struct {
	objectType int32
	shape      store.ShapeID
	subject    store.ObjectID
}

type typedObject struct {
	typ int32
	id  store.ObjectID
}

var changeSearches = sync.Pool{New: func() any { return new(changeSearch) }}

// IsUnchanged reports whether the subcheck certainly has the same decision at the view and at another revision, which
// must belong to a view of the same generation. It gives up and returns false after about budget lookups. The
// second result is the number of lookups that it made.
//
// The subcheck and subjects must come from a query for which Resolved.IsStored is true.
func (g *Graph) IsUnchanged(view *store.View, revision uint64, subcheck Subcheck, subjects []ResolvedSubject, budget int) (ok bool, cost int) {
	// The store cannot tell when a change happened, only whether it came after a revision. So a change that is
	// newer than both revisions may cause a needless walk.
	since := min(revision, view.Revision())
	if revision == view.Revision() || view.LastTupleChange() <= since {
		return true, 0
	}

	delta, ok := view.DeltaAfter(since)
	depends, isKnown := g.dependencies(subcheck.Program, subjects)
	if !ok || !isKnown {
		return false, 0
	}

	finder := changeSearches.Get().(*changeSearch)
	defer changeSearches.Put(finder)
	finder.reset(subjects)

	// The subjects' groups can rule out changes to other people's groups.
	needsGroups := slices.ContainsFunc(depends.shapes, func(d dependency) bool {
		return d.leadsTo != 0 && !d.mattersToAll && view.LastChange(d.id) > since
	})
	hasGroups := false
	if needsGroups {
		// The groups are optional, so they get only a part of the budget.
		hasGroups, cost = finder.findGroups(view, delta, depends.memberships, budget/4)
	}

	// Collect the changes that would matter on a reachable object (condition 2 above).
	cost += len(depends.shapes) / shapesPerLookup
	for _, d := range depends.shapes {
		isFollowed := d.leadsTo != 0
		switch {
		case cost > budget:
			return false, cost
		case view.LastChange(d.id) <= since:
			// No tuple of this shape has changed.
		case d.mattersToAll || (isFollowed && !hasGroups):
			finder.changes = append(finder.changes, change{d.objectType, d.id, 0})
		default:
			cost += len(finder.names) / shapesPerLookup
			for _, name := range finder.names {
				if name.typ != d.typ {
					continue
				}
				cost++
				if delta.HasSubject(name.id, d.id) {
					finder.changes = append(finder.changes, change{d.objectType, d.id, name.id})
				}
			}
		}
	}

	finder.findFollowed(depends.shapes)
	// A pooled search must not keep the graph in memory.
	defer clear(finder.followed)

	// Find out whether the checked object reaches any of the changes (condition 1).
	start := typedObject{g.programs[subcheck.Program].typ, subcheck.Object}
	mayReach, searched := finder.mayReachChange(view, delta, start, budget-cost)
	return !mayReach, cost + searched
}

// reset prepares s for a search on behalf of the subjects.
func (s *changeSearch) reset(subjects []ResolvedSubject) {
	s.changes = s.changes[:0]
	s.followed = s.followed[:0]
	s.names = s.names[:0]
	for _, subject := range subjects {
		s.names = append(s.names, typedObject{subject.Type, subject.ID}, typedObject{subject.Type, subject.wildcardID})
	}
}

// findFollowed appends to s.followed the shapes that can lead to an object with one of s.changes.
func (s *changeSearch) findFollowed(shapes []dependency) {
	var changedTypes typeMask
	for _, c := range s.changes {
		changedTypes |= maskOf(c.objectType)
	}
	for _, d := range shapes {
		if d.leadsTo&changedTypes != 0 {
			s.followed = append(s.followed, d)
		}
	}
}

// findGroups appends the subjects' direct and indirect groups to s.names. It returns false if any of their
// memberships has changed, or if it runs out of budget.
func (s *changeSearch) findGroups(v *store.View, delta store.Delta, memberships []dependency, budget int) (ok bool, cost int) {
	s.seen.reset()
	for i := 0; i < len(s.names); i++ {
		member := s.names[i]
		cost += len(memberships) / shapesPerLookup
		if cost > budget {
			return false, cost
		}

		for _, d := range memberships {
			if d.typ != member.typ {
				continue
			}
			it := v.Reverse(member.id, d.id)
			if cost+it.MaxLen() > budget || delta.HasSubject(member.id, d.id) {
				return false, cost
			}

			cost += it.MaxLen()
			for it.Next() {
				group := it.Version().Object
				if _, isNew := s.seen.add(0, group); isNew {
					s.names = append(s.names, typedObject{d.objectType, group})
				}
			}
		}
	}
	return true, cost
}

// mayReachChange searches breadth first for an object that has one of s.changes. It also returns true if it runs
// out of budget.
func (s *changeSearch) mayReachChange(v *store.View, delta store.Delta, root typedObject, budget int) (mayReach bool, cost int) {
	s.seen.reset()
	s.queue = append(s.queue[:0], root)
	for i := 0; i < len(s.queue); i++ {
		o := s.queue[i]
		const prefetchAhead = 4
		v.PrefetchTupleSets(s.queue[min(i+prefetchAhead, len(s.queue)-1)].id)
		cost += (len(s.changes) + len(s.followed)) / shapesPerLookup
		if cost > budget {
			return true, budget
		}

		for _, c := range s.changes {
			if c.objectType == o.typ && c.affects(delta, o.id) {
				return true, cost
			}
		}

		for _, d := range s.followed {
			if d.objectType != o.typ {
				continue
			}
			it := v.Forward(o.id, d.id)
			if cost+it.MaxLen() > budget {
				return true, cost
			}

			cost += it.MaxLen()
			for it.Next() {
				next := it.Version().Subject
				if _, isNew := s.seen.add(0, next); isNew {
					v.Prefetch(next)
					s.queue = append(s.queue, typedObject{d.typ, next})
				}
			}
		}
	}
	return false, cost
}

// affects reports whether the object has a changed tuple that c describes.
func (c change) affects(delta store.Delta, object store.ObjectID) bool {
	if c.subject == 0 {
		return delta.HasObject(object, c.shape)
	}
	return delta.HasTuple(object, c.shape, c.subject)
}
