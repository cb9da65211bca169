package graph

import (
	"math"

	"github.com/pemba-authz/pemba/store"
)

// This file implements the memo, which evaluates recursive permissions as a least fixpoint. The technique is
// known as tabling in logic programming (Chen and Warren, 1996). Cycles are found as in Tarjan's algorithm
// for strongly connected components (1972).
//
// Caching the value of each atom keeps a check from exploring every path. Cycles make that hard. If the walk
// returns to an atom that it is still evaluating, it has to assume a value, and everything that it computes
// from this assumption may be wrong. The memo assumes the value so far, which starts at denied, and keeps
// track of the entries that depend on it.
//
// For example, let view = viewer + parent->view. Folder a has the parents b and c, folder b has the parent a,
// and ann is a viewer of c. Without its optimizations, the walk checks a#view for ann like this:
//
//  1. a#view is pushed on the stack at position 0. It is inProgress, with the value denied.
//  2. The walk follows the first parent to b#view, and from there back to a#view. lookup returns denied,
//     sets a's read flag, and notes that the current value depends on position 0.
//  3. b#view completes as denied. It depends on an entry that is lower on the stack, so it is only
//     provisional. Making it final would be a bug, because ann can view b.
//  4. The walk follows the second parent. c#view is allowed, so a#view rises to allowed.
//  5. a#view has risen since it was read, so forget marks b#view as stale. Allowed is the highest value, so
//     a#view is final. If b#view is needed later, it is evaluated again, and allowed.
//
// If c#view had been denied, a#view would not have risen. The assumption would have been right, and finalize
// would have made b#view final along with a#view. If c#view had been conditional, fixpoint would have
// evaluated a#view and b#view again, until nothing rose any more. That always ends, because values only rise,
// and there are finitely many.
//
// Two things complicate this scheme:
//
//   - A negation turns a rising value into a falling one. So each entry records its stratum: the number of
//     negations around it. If lookup finds an unfinished entry from a lower stratum, the cycle passes
//     through a negation, and the solver in walk_negative_cycle.go takes over.
//   - The depth limit makes a value depend on the path to it. An entry that was cut off is marked as
//     truncated, and is evaluated again if a shorter path reaches it.

// entryState is the evaluation state of a memo entry.
type entryState uint8

const (
	// stale means that the entry must be evaluated, for the first time or again.
	stale entryState = iota
	// inProgress means that the entry is being evaluated, and is on memo.stack.
	inProgress
	// provisional means that the entry was evaluated, but depends on an entry that is still in progress.
	provisional
	// final means that the value will not change any more.
	final
)

// entry is the memoized result of evaluating one program on one object.
type entry struct {
	// value is only a lower bound until the state is final.
	value   value
	program int32
	object  store.ObjectID
	// position is the index of the entry on memo.stack while it is in progress.
	position int32
	// low is the lowest stack position that a provisional entry depends on. It is the lowlink of Tarjan's
	// algorithm.
	low int32
	// These fields record walk.depth and memo.stratum at the time the entry was evaluated.
	depth   int32
	stratum int32
	state   entryState
	// read is set if the value was used while the entry was in progress, which implies a cycle.
	read bool
	// truncated is set if the value depends on a branch that the depth limit cut off.
	truncated bool
	// decision identifies the last check that evaluated or reused the entry. See memo.decision.
	decision uint32
}

// noLow means that a value does not depend on an entry in progress.
const noLow = math.MaxInt32

// memo caches the value of each program on each object that a walk has visited. The cost of a query therefore
// grows with the number of objects, not with the number of paths to them. The memo also resolves cycles, as
// described at the top of this file.
type memo struct {
	// table maps a program and an object to an index into entries.
	table   table
	entries []entry
	// stack holds the indexes of the entries in progress.
	stack []int32
	// provisional holds the indexes of the provisional entries, in the order of their completion.
	provisional []int32
	// stratum is the number of negations around the expression that is being evaluated.
	stratum int32
	// decision is the serial number of the current check. Several checks may share a memo, for example in a
	// list.
	decision uint32

	// low and truncated accumulate entry.low and entry.truncated for the entry that is being evaluated.
	low       int32
	truncated bool
}

func (m *memo) reset() {
	m.table.reset()
	m.entries = m.entries[:0]
	m.provisional = m.provisional[:0]
	m.stack = m.stack[:0]
	m.stratum = 0
	m.decision = 0
	m.low = noLow
	m.truncated = false
}

// shrink frees tables that grew for an unusually large query.
func (m *memo) shrink() {
	const limit = 1 << 16
	if len(m.table.slots) > limit {
		*m = memo{}
	}
}

// entry returns the index of the entry for a program and an object, creating the entry if necessary.
func (m *memo) entry(program int32, object store.ObjectID) (index int32, isNew bool) {
	index, isNew = m.table.add(program, object)
	if isNew {
		m.entries = append(m.entries, entry{program: program, object: object})
	}
	return index, isNew
}

// lookup returns the memoized value of an entry, or false if the entry must still be evaluated. If the entry
// is in progress, lookup returns its value so far. If that closes a cycle through a negation, lookup instead
// aborts the walk so that the solver can take over.
func (w *walk) lookup(index int32) (v value, known bool) {
	m := &w.memo
	e := &m.entries[index]
	fits := !e.truncated || int32(w.depth) >= e.depth
	// The entry comes from an earlier decision. Do not reuse it at a greater depth, where its evaluation
	// might exceed the depth limit.
	if e.decision != m.decision && e.state == final {
		fits = int32(w.depth) <= e.depth
		if fits {
			e.decision = m.decision
		}
	}

	switch {
	case e.state == final && fits:
		// The value can be used as it is.
	case (e.state == inProgress || e.state == provisional) && e.stratum < m.stratum:
		// The entry is unfinished and began under fewer negations, so the cycle passes through a negation.
		return w.abortForSolver(index), true
	case e.state == inProgress:
		e.read = true
		m.low = min(m.low, e.position)
		return e.value, true
	case e.state == provisional && fits:
		m.low = min(m.low, e.low)
	case e.state == stale:
		return value{}, false
	default:
		// The depth limit could give a different value at this depth, so evaluate the entry again.
		e.state = stale
		e.value = value{}
		return value{}, false
	}

	m.truncated = m.truncated || e.truncated
	return e.value, true
}

// fixpoint evaluates an entry and returns its value. If the entry is in a cycle, the evaluation may use the
// entry's own preliminary value. In that case fixpoint repeats the evaluation until the value stops changing,
// which yields the least fixpoint. The loop terminates because values only rise.
func (w *walk) fixpoint(index int32) value {
	m := &w.memo
	mark := len(m.provisional)
	outerLow, outerTruncated := m.low, m.truncated

	e := &m.entries[index]
	program, n := e.program, e.object
	e.state = inProgress
	e.position = int32(len(m.stack))
	e.stratum = m.stratum
	e.depth = int32(w.depth)
	e.decision = m.decision
	m.stack = append(m.stack, index)

	var v value
	for again := true; again; {
		w.steps++
		m.low = noLow
		m.truncated = false
		m.entries[index].read = false
		v = w.body(program, n)
		if v.truth == aborted {
			return v
		}

		e = &m.entries[index]
		v = or(e.value, v)
		again = e.read && e.value.risesTo(v)
		e.value = v
		if again {
			m.forget(mark)
			again = v.truth != allowed
		}
	}

	m.stack = m.stack[:len(m.stack)-1]
	m.complete(index, mark)
	m.low = min(outerLow, m.low)
	m.truncated = outerTruncated || m.truncated
	return v
}

// body evaluates the expression of a program.
func (w *walk) body(program int32, object store.ObjectID) value {
	p := &w.g.programs[program]
	if p.search >= 0 && w.canUseSearch() {
		if v, ok := w.search(p.search, object); ok {
			return v
		}
	}
	return w.eval(p.body, object)
}

// complete sets the state of an entry that has been evaluated. The mark argument is len(m.provisional) at the
// start of the evaluation.
//
// The entry normally becomes final. If it depends on an entry lower on the stack, it is provisional until the
// first entry of the cycle completes. An allowed entry is always final, because its value cannot rise any
// further.
func (m *memo) complete(index int32, mark int) {
	e := &m.entries[index]
	if e.value.truth == allowed {
		m.low = noLow
	}
	if e.value.truth == allowed || (e.value.truth == denied && m.low == noLow) {
		// The branch that was cut off could not have changed this value.
		m.truncated = false
	}

	e.state = final
	e.truncated = m.truncated
	switch {
	case m.low < e.position:
		e.state = provisional
		e.low = m.low
		for _, i := range m.provisional[mark:] {
			m.entries[i].low = min(m.entries[i].low, m.low)
		}
		m.provisional = append(m.provisional, index)
	case len(m.provisional) > mark:
		m.finalize(index, mark)
	}

	if m.low >= e.position {
		m.low = noLow
	}
}

// finalize marks the provisional entries of a completed cycle as final. The index identifies the cycle's
// first entry. Truncation by the depth limit spreads from any entry to the whole cycle, except to denied
// entries.
func (m *memo) finalize(index int32, mark int) {
	head := &m.entries[index]
	truncated := m.truncated
	for _, i := range m.provisional[mark:] {
		e := &m.entries[i]
		truncated = truncated || (e.state == provisional && e.low >= head.position && e.truncated)
	}

	waiting := m.provisional[:mark]
	for _, i := range m.provisional[mark:] {
		switch e := &m.entries[i]; {
		case e.state != provisional:
			// The entry has become stale or final since it was listed.
		case e.low < head.position:
			waiting = append(waiting, i)
		default:
			e.state = final
			e.truncated = truncated && e.value.truth != denied
		}
	}
	m.provisional = waiting

	if head.value.truth == conditional || head.value.truth == failed {
		head.truncated, m.truncated = truncated, truncated
	}
}

// forget marks the entries in m.provisional[mark:] as stale, because a value that they used has risen. They
// keep their values as lower bounds.
func (m *memo) forget(mark int) {
	for _, i := range m.provisional[mark:] {
		if e := &m.entries[i]; e.state == provisional {
			e.state = stale
		}
	}
	m.provisional = m.provisional[:mark]
}
