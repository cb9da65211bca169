package graph

import (
	"cmp"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// An organization may have thousands of role bindings, of which only one concerns the subject. An explanation
// finds the relevant tuples with two reverse searches:
//
//   - The walk's own reverse search (search_bidirectional.go) rules out tuples that are certainly denied. The values
//     and paths of the explanation rely on it.
//   - The near-miss search finds tuples that almost grant access, and so explain a denial. Examples are a
//     binding whose role lacks the permission, and an expired membership. The walk's search rules out
//     exactly these tuples, so the near-miss search is more generous: it follows all operands of
//     intersections, and expired tuples. It only selects what to show, so it need not be complete.

// A tupleSetReader returns a subset of the tuples in a tuple set. program is the program that the caller will
// evaluate on their subjects.
type tupleSetReader func(set tupleSetKey, program int32) []inspectedTuple

// allTuples is the tupleSetReader that omits nothing.
func (x *explainer) allTuples(set tupleSetKey, _ int32) []inspectedTuple {
	return x.tupleSet(set.object, set.shape)
}

// firstTuples is a tupleSetReader that returns at most MaxShown+1 tuples. The extra tuple tells the caller
// that not all tuples can be shown.
func (x *explainer) firstTuples(set tupleSetKey, program int32) (tuples []inspectedTuple) {
	if x.maxLen(set) <= x.w.g.thresholds.MaxShown {
		return x.allTuples(set, program)
	}
	for t := range x.w.inspectTupleSet(set.object, &x.w.g.shapes[set.shape]) {
		tuples = append(tuples, t)
		x.w.memory.kept += explainedTupleBytes
		if len(tuples) > x.w.g.thresholds.MaxShown {
			break
		}
	}
	return tuples
}

// possibleTuples is a tupleSetReader that omits the tuples known to lead to a denial. It preserves the order
// of the tuple set, so an explanation shows the same paths whether or not any tuples could be ruled out.
func (x *explainer) possibleTuples(set tupleSetKey, program int32) []inspectedTuple {
	s := x.completeSearch(set, program)
	if s == nil {
		return x.allTuples(set, program)
	}
	return x.tuplesFoundBy(s, set)
}

// nearTuples is a tupleSetReader that returns the tuples found by the near-miss search. Tuples that may
// actually grant access come first. Ties are broken by distance from the subjects.
func (x *explainer) nearTuples(set tupleSetKey, program int32) []inspectedTuple {
	if x.maxLen(set) == 0 {
		return nil
	}
	near := x.nearMissSearch(program)
	if near == nil {
		return nil
	}

	tuples := x.tuplesFoundBy(near, set)
	possible := x.completeSearch(set, program)
	rank := func(t inspectedTuple) int {
		position, _ := near.table.find(0, t.subject)
		if possible != nil && possible.has(t.subject) {
			return int(position)
		}
		return len(near.states) + int(position)
	}
	slices.SortFunc(tuples, func(a, b inspectedTuple) int { return cmp.Compare(rank(a), rank(b)) })
	return tuples[:min(len(tuples), x.w.g.thresholds.MaxShown)]
}

// isSideBranch reports whether the edge e is irrelevant to the subjects, like another user's group or role
// binding. An edge is irrelevant if it is denied and does not lead toward the subjects. The only edge in t is
// always relevant.
func (x *explainer) isSideBranch(t *topEdges, e *edge) bool {
	if len(t.edges) == 1 || e.to.program < 0 || !e.bounds.isDenied() {
		return false
	}
	s := x.nearMissSearch(e.to.program)
	return s != nil && !s.has(e.to.object)
}

// maxLen returns an upper bound on the number of tuples in a tuple set. The bound may differ between cluster
// nodes.
func (x *explainer) maxLen(set tupleSetKey) (n int) {
	shape := x.w.g.shapes[set.shape].id
	if x.w.contextual != nil {
		n = len(x.w.contextual.tupleSet(set.object, shape))
	}
	if !isLocal(set.object) {
		stored := x.w.view.Forward(set.object, shape)
		n += stored.MaxLen()
	}
	return n
}

// completeSearch tries to finish the walk's reverse search for the given program, with a read budget
// proportional to the size of the tuple set. It returns the finished search, which is valid until the walk
// next evaluates anything. It returns nil if the budget runs out, or if the tuple set is too small to need a
// search.
func (x *explainer) completeSearch(set tupleSetKey, program int32) (s *reverseSearch) {
	size := x.maxLen(set)
	// If the check hit the depth limit, the explanation must show the branch that is too deep. A search might
	// rule that branch out.
	if size <= x.w.g.thresholds.MaxShown || x.isDeep {
		return nil
	}
	for i := 0; i < size+x.w.g.thresholds.IdleTuples && s == nil && x.canContinue(); i++ {
		s = x.w.narrow(goal(program))
	}
	return s
}

// nearMissSearch returns the near-miss search for program, and runs it on first use. It returns nil if the explanation
// already has too many searches.
func (x *explainer) nearMissSearch(program int32) *reverseSearch {
	if s := x.nearMisses[program]; s != nil || len(x.nearMisses) >= x.w.g.thresholds.MaxNearMissSearches {
		return s
	}
	index := x.w.g.buildNearMissIndex(program)
	x.w.chargeIndex(index)
	s := new(reverseSearch)
	s.begin(x.w, index)
	for i := 0; i < x.w.g.thresholds.MaxNearMissReads && !s.progress.isComplete && x.w.canContinueSearch(); i++ {
		s.advance(x.w)
	}
	if x.nearMisses == nil {
		x.nearMisses = map[int32]*reverseSearch{}
	}
	x.nearMisses[program] = s
	return s
}

// tuplesFoundBy filters a tuple set down to the tuples whose subjects the search s has found. It returns them
// in a new slice, in their original order. It either scans the tuple set or looks up each search result,
// whichever is cheaper.
func (x *explainer) tuplesFoundBy(s *reverseSearch, set tupleSetKey) (tuples []inspectedTuple) {
	w := x.w
	sh := &x.w.g.shapes[set.shape]
	defer func() { w.memory.kept += len(tuples) * explainedTupleBytes }()

	if x.maxLen(set) <= len(s.objects) {
		for _, t := range x.tupleSet(set.object, set.shape) {
			x.scan()
			if s.has(t.subject) {
				tuples = append(tuples, t)
			}
		}
		return tuples
	}

	// Reproduce the order of a scan: contextual tuples first, then stored tuples from newest to oldest.
	if w.contextual != nil {
		contextual := w.contextual.tupleSet(set.object, sh.id)
		for i := range contextual {
			if s.has(contextual[i].subject) {
				tuples = append(tuples, w.inspectContextual(sh, &contextual[i]))
			}
		}
	}

	firstStored := len(tuples)
	sequence := map[store.ObjectID]uint32{}
	for _, subject := range s.objects {
		if t, ok := w.inspectTuple(set.object, sh, subject); ok && t.contextual == nil {
			tuples = append(tuples, t)
			sequence[subject] = w.view.Sequence(set.object, sh.id, subject)
		}
	}
	// Tuples are missing if the walk has stopped. canContinue records the reason.
	x.canContinue()

	slices.SortFunc(tuples[firstStored:], func(a, b inspectedTuple) int { return cmp.Compare(sequence[b.subject], sequence[a.subject]) })
	return tuples
}
