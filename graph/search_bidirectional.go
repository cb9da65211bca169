package graph

import (
	"math"

	"github.com/pemba-authz/pemba/store"
)

// This file implements bidirectional search (Pohl, "Bi-directional Search", 1971).
//
// The walk follows tuples from the object toward the subjects. That is slow if the object has many tuples: a
// document may be shared with 100,000 groups, although the user is in only one. Always starting at the
// subjects would be no better, because another user may be in 100,000 groups. The cheaper end is not known in
// advance, so a check works from both ends.
//
// When the walk follows many tuples to a program, that program becomes a goal. A reverse search
// (search_reverse.go) then follows tuples from the subjects, and collects the objects on which the goal could
// allow them. Both the walk and the union search (search.go) use its result.
//
// The reverse search over-approximates, so it cannot allow a check. But once it is complete, every object
// that it has not found is certainly denied, and the walk skips it. We call this narrowing. Each goal has its
// own search, because a user who is in few groups may still see many documents.
//
// The walk pays for the search with credit: each tuple that it follows earns the search two reads
// (CreditPerTuple). Neither end can get far ahead of the other, so a check costs a small multiple of its
// cheaper end. Small checks pay nothing, because the first 32 tuples earn no credit (IdleTuples), and each
// search starts with a debt of 16 (IdleCredit).
//
// For example, check doc:plan#viewer@user:ann with these relations and tuples:
//
//	doc    relation viewer: group#member
//	group  relation member: user with expiration
//
//	doc:plan#viewer@group:g1#member ... doc:plan#viewer@group:g100000#member
//	group:g500#member@user:ann, not expired
//
//  1. The walk follows 32 of the viewer tuples, and then 8 more to pay off the debt. Suppose that g500 is
//     not among them.
//  2. The next tuple starts the reverse search for the goal group#member. It opens ann's memberships, reads
//     one tuple, and is soon complete, with the result {g500}.
//  3. The walk has by now read more tuples than the search has results. So it stops scanning, and looks up
//     doc:plan#viewer@group:g500#member directly.
//
// The check reads about 40 of the 100,000 tuples. If ann were in 100,000 groups and the document were shared
// with 50, the walk would finish first, and the incomplete search would have cost about 20 reads.
//
// Three other files deal with special cases. search_groups.go collects a subject's groups up front if they are few
// and have no caveats or expiries. list_operands.go chooses which operand of an intersection a search follows.
// search_root.go handles checks where both ends are large.

// A goal is the program that a reverse search finds objects for. A non-negative goal is a program index. A
// negative goal g stands for all programs of the union search Graph.searches[^g].
type goal int32

// goalOfSearch returns the goal that corresponds to the union search with index s.
func (g *Graph) goalOfSearch(s int32) goal {
	if programs := g.searches[s].programs; len(programs) == 1 {
		return goal(programs[0])
	}
	return goal(^s)
}

// narrowing is the part of a walk that holds its reverse searches.
type narrowing struct {
	// idle counts down the tuples that the current decision follows before reverse searches start.
	idle int
	// isEager makes reverse searches start at the first tuple. hasCompleted is true once any search is
	// complete.
	isEager, hasCompleted bool
	// isOff is true if reverse searches are disabled for this walk.
	isOff bool
	// isExplaining is true if the walk serves an explanation. A walk that reuses its memo normally avoids
	// size estimates, because they would make list pagination unstable. An explanation has no pages, so it
	// may use them.
	isExplaining bool
	// memoryErr is set if the walk abandoned its reverse searches because it could not reserve memory.
	memoryErr error

	// goals maps each goal to its position in the searches slice. Old searches are kept for reuse in that
	// slice's spare capacity.
	goals    table
	searches []*pacedSearch
	// begun counts the searches that have begun.
	begun int

	// bytes is the total size of all searches and estimates. The memory field holds the reservation for it.
	bytes  int64
	memory walkMemory

	root rootSearch
}

// pacedSearch is a reverseSearch with a read budget, which grows as the walk follows tuples.
type pacedSearch struct {
	reverseSearch
	searchAccount
}

type searchAccount struct {
	goal goal
	// The search may make up to credit more reads now. It has made spent reads so far.
	credit, spent int
	// Once the search has made nextChoice reads, it reconsiders which operand of each intersection to follow.
	// The choices field holds its latest selection.
	nextChoice int
	choices    Choices
	// isOff is set if the search will never be complete.
	isOff bool
}

// begin discards all reverse searches, in preparation for a new query.
func (n *narrowing) begin(mode SearchMode, idle int) {
	n.end()
	n.isEager = mode == SearchRandomly || mode == SearchForced
	n.hasCompleted = false
	n.isOff = mode == SearchNever
	n.memoryErr = nil
	n.root.isActive = false
	n.root.path = nil
	n.nextDecision(idle)
}

// nextDecision prepares for another decision about the same subjects. It keeps the reverse searches. The
// argument is the number of tuples to follow before using them.
func (n *narrowing) nextDecision(idle int) {
	n.idle = idle
	if n.isEager {
		n.idle = 0
	}
}

// end ends all searches.
func (n *narrowing) end() {
	for _, s := range n.searches {
		s.end()
	}
	n.searches = n.searches[:0]
	n.begun = 0
	n.bytes = 0
}

// isIdle counts one tuple that the walk follows, and reports whether the decision is still too small to use
// reverse searches.
func (n *narrowing) isIdle() bool {
	n.idle--
	return n.idle >= 0
}

// anyTarget evaluates the given program on the subject of each tuple in a tuple set, and returns the union of
// the values. The tuple set belongs to the object and has shape sh. Subjects that a complete reverse search has ruled out
// are skipped.
func (w *walk) anyTarget(object store.ObjectID, sh *shape, program int32) value {
	out := value{truth: denied}
	isSpeculative := w.narrowing.root.path != nil
	if isSpeculative {
		out = w.followPath(object, sh, program)
		if out.isSettled() {
			return out
		}
	}

	for set, read := w.tupleSet(object, sh), 0; w.nextOrInvisible(&set); read++ {
		if !w.narrowing.isIdle() {
			switch s := w.narrow(goal(program)); {
			case w.hasEnded():
				return value{truth: aborted}
			case s == nil && isSpeculative && w.hasStrayed():
				return or(out, w.fail(errOffPath))
			case s == nil:
				// There is no complete reverse search, so this tuple cannot be skipped.
			case read >= len(s.objects):
				return or(out, w.anyAmong(object, sh, program, s.objects))
			case !s.has(set.subject):
				continue
			}
		}

		out = or(out, w.evalTarget(&set, program))
		if out.isSettled() {
			break
		}
	}
	return out
}

// anyAmong is like anyTarget, but considers only tuples that name one of the given subjects.
func (w *walk) anyAmong(object store.ObjectID, sh *shape, program int32, subjects []store.ObjectID) value {
	out := value{truth: denied}
	for _, subject := range subjects {
		out = or(out, w.evalTarget(&tupleSetIter{subject: subject, value: w.find(object, sh, subject)}, program))
		if out.isSettled() {
			break
		}
	}
	return out
}

// narrow lets the reverse searches make a few more reads. It is called once for each tuple that the walk
// follows. It returns the search for the given goal if that search is complete, and nil otherwise. It may end
// the walk.
func (w *walk) narrow(to goal) *reverseSearch {
	if w.narrowing.isOff || w.solver != nil || w.hasEnded() {
		return nil
	}

	credit := w.g.thresholds.CreditPerTuple
	if w.narrowing.root.isDue(w) {
		// This search and the root search share the credit, so that together they make at most twice the
		// reads of the walk.
		credit /= 2
		before := w.work()
		w.searchForRoot()
		w.subchecks.excluded += w.work() - before
	}

	s := w.searchFor(to)
	w.runSearch(s, credit)
	if e := &w.narrowing; e.memory.rejection != nil && !w.hasEnded() {
		e.isOff = true
		e.hasCompleted = false
		e.memoryErr = e.memory.rejection
		e.end()
		e.memory.release()
		return nil
	}

	if !s.isUsable() {
		return nil
	}
	w.narrowing.hasCompleted = true
	return &s.reverseSearch
}

// isRuledOut reports whether a complete reverse search has shown that the goal denies the subjects on the
// object.
func (w *walk) isRuledOut(to goal, object store.ObjectID) bool {
	s := w.searchFor(to)
	return s.isUsable() && !s.has(object)
}

func (s *pacedSearch) isUsable() bool { return s.progress.isComplete && !s.isOff }

// searchFor returns the search for a goal, which may not have begun yet.
func (w *walk) searchFor(to goal) *pacedSearch {
	e := &w.narrowing
	if len(e.searches) == 0 {
		e.goals.reset()
	}
	at, isNew := e.goals.add(int32(to), 0)
	if !isNew {
		return e.searches[at]
	}

	// Reuse a search that an earlier query left in the slice's spare capacity, if there is one.
	if len(e.searches) == cap(e.searches) {
		e.searches = append(e.searches, nil)
	}
	e.searches = e.searches[:at+1]
	if e.searches[at] == nil {
		e.searches[at] = new(pacedSearch)
	}

	s := e.searches[at]
	s.searchAccount = searchAccount{goal: to, credit: -w.g.thresholds.IdleCredit, nextChoice: w.g.thresholds.FirstChoice}
	switch {
	case w.shortcut.mode == SearchForced:
		s.credit = math.MaxInt / 2
		s.nextChoice = 0
	case e.isEager:
		s.credit = 0
	}
	return s
}

// runSearch grants s the given number of additional reads, and runs s until they are used up.
func (w *walk) runSearch(s *pacedSearch, credit int) {
	s.credit += credit
	for s.credit > 0 && !s.progress.isComplete && !s.isOff && w.canContinueSearch() {
		before := w.searchReads
		switch {
		case s.index == nil:
			w.beginSearch(s)
		case s.spent < s.nextChoice || !s.index.hasChoices || (w.reusesMemo && !w.narrowing.isExplaining):
			// Keep the current operands. A list's checks always take this branch: choosing operands relies on
			// size estimates, which differ between cluster nodes.
			s.advance(w)
		case s.credit < s.spent/2:
			// Wait until there is enough credit to pay for the estimates.
			return
		default:
			w.chooseAgain(s)
		}

		s.credit -= w.searchReads - before
		s.spent += w.searchReads - before
		// A step that was interrupted may have missed a tuple, so the search can no longer be trusted.
		s.isOff = s.isOff || !w.canContinueSearch()
	}
}

// canContinueSearch reports whether searches and estimates may continue.
func (w *walk) canContinueSearch() bool { return !w.hasEnded() && w.narrowing.memory.rejection == nil }

// beginSearch starts s with the default index, which follows the first operand of each intersection.
func (w *walk) beginSearch(s *pacedSearch) {
	w.narrowing.begun++
	if w.narrowing.begun > w.g.thresholds.MaxGoals {
		s.isOff = true
		return
	}
	w.beginWith(s, w.g.reverseIndexOf(s.goal))
}

// beginWith starts or restarts s, using the given index for its goal.
func (w *walk) beginWith(s *pacedSearch, index *reverseIndex) {
	// Disable the search if there can be a cycle through a negation. Such a cycle can make a check fail even
	// where no tuple leads to the subjects.
	s.isOff = index.isCyclic
	w.chargeIndex(index)
	s.begin(w, index)
}

// chooseAgain reconsiders which operand of each intersection s follows, and restarts s if it finds operands
// that match fewer objects. The longer s has been running, the more reads are spent on estimating operand
// sizes.
func (w *walk) chooseAgain(s *pacedSearch) {
	s.nextChoice = 4 * max(s.spent, w.g.thresholds.FirstChoice)
	c := newOperandChooser(w, max(s.spent, w.g.thresholds.FirstChoice)/2, "")
	index := w.g.buildReverseIndex(s.goal, c.fromSubjects)
	if choices := c.choices(); c.hasNarrowed && choices != s.choices {
		s.choices = choices
		w.beginWith(s, index)
	}
}

// chargeIndex accounts for the memory of an index. If the index is large, building it may have taken a while,
// so chargeIndex also yields to the scheduler.
func (w *walk) chargeIndex(index *reverseIndex) {
	w.narrowing.bytes += index.bytes()
	if index.size > pauseEvery {
		w.pauseSearch()
	}
}

// chargeSearchRead accounts for one read by a reverse search or an estimate. The read does not count against
// the read limit, because an optimization must not make a query fail.
func (w *walk) chargeSearchRead() {
	w.searchReads++
	if w.searchReads%pauseEvery == 0 {
		w.pauseSearch()
	}
}

// pauseSearch reserves memory for the reverse searches, and yields to other queries.
func (w *walk) pauseSearch() {
	if w.hasEnded() {
		return
	}
	e := &w.narrowing
	// A failed reservation ends only the searches, not the query. canContinueSearch detects it.
	_ = e.memory.raise(&w.budget, e.bytes)
	w.err = w.pause()
}
