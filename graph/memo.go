package graph

import (
	"math"

	"github.com/pemba-authz/pemba/store"
)

type entryState uint8

const (
	stale       entryState = iota // must be evaluated, perhaps again
	inProgress                    // on the stack
	provisional                   // evaluated, but in a cycle whose first entry is in progress
	final                         // holds for the rest of the question
)

// entry is the result of one program on one object.
type entry struct {
	value     value // a lower bound unless final
	program   int32
	node      store.ObjectID
	position  int32 // in progress: its index on the stack
	low       int32 // provisional: lowest position of an entry in progress that it depends on
	depth     int32 // at which it was evaluated
	stratum   int32
	state     entryState
	read      bool // another entry has used its value in progress
	truncated bool // depends on a branch that the depth limit cut off
	decision  uint32
}

// noLow means that a value does not depend on an entry in progress.
const noLow = math.MaxInt32

// memo has one entry per program and object, so that a question costs what its part of the
// graph contains, and not the number of paths through it.
type memo struct {
	table       table // the indexes of entries
	entries     []entry
	stack       []int32 // entries in progress
	provisional []int32 // provisional entries, in the order of completion
	stratum     int32   // number of negations around the value that is being evaluated
	decision    uint32  // number of the decision, if several share the memo; see decider

	// What the value that is being evaluated depends on.
	low       int32
	truncated bool
}

func (m *memo) reset() {
	m.table.reset()
	m.entries, m.provisional, m.stack = m.entries[:0], m.provisional[:0], m.stack[:0]
	m.stratum, m.decision, m.low, m.truncated = 0, 0, noLow, false
}

// shrink frees tables that grew for an unusually large question.
func (m *memo) shrink() {
	const limit = 1 << 16
	if len(m.table.slots) > limit {
		*m = memo{}
	}
}

// entry returns the index of the entry of (program, n), and creates it if necessary.
func (m *memo) entry(program int32, n store.ObjectID) (at int32, isNew bool) {
	if at, isNew = m.table.add(program, n); isNew {
		m.entries = append(m.entries, entry{program: program, node: n})
	}
	return at, isNew
}

// lookup returns the value of an entry, if it is known. An entry in progress counts with its
// value so far. Behind a negation that would be a guess about its own negation; then the
// solver evaluates the question instead.
func (w *walk) lookup(at int32) (v value, known bool) {
	m := &w.memo
	e := &m.entries[at]
	fits := !e.truncated || int32(w.depth) >= e.depth
	if e.decision != m.decision && e.state == final { // evaluated for an earlier decision
		if fits = int32(w.depth) <= e.depth; fits {
			e.decision = m.decision
		}
	}
	switch {
	case e.state == final && fits:
	case (e.state == inProgress || e.state == provisional) && e.stratum < m.stratum:
		return w.abortForSolver(at), true
	case e.state == inProgress:
		e.read = true
		m.low = min(m.low, e.position)
		return e.value, true
	case e.state == provisional && fits:
		m.low = min(m.low, e.low)
	case e.state == stale:
		return value{}, false
	default: // a shorter path may succeed where this one was cut off
		e.state, e.value = stale, value{}
		return value{}, false
	}
	m.truncated = m.truncated || e.truncated
	return e.value, true
}

// fixpoint evaluates an entry. If another entry has used its value in progress and the value has
// risen since, it is evaluated again, until nothing changes: the least fixpoint. Values only
// rise, so this ends.
func (w *walk) fixpoint(at int32) value {
	m := &w.memo
	mark, low, cut := len(m.provisional), m.low, m.truncated
	e := &m.entries[at]
	program, n := e.program, e.node
	e.state, e.position, e.stratum, e.depth = inProgress, int32(len(m.stack)), m.stratum, int32(w.depth)
	e.decision = m.decision
	m.stack = append(m.stack, at)
	var v value
	for again := true; again; {
		w.steps++
		m.low, m.truncated, m.entries[at].read = noLow, false, false
		if v = w.body(program, n); v.truth == aborted {
			return v
		}
		e = &m.entries[at]
		v = or(e.value, v)
		again = e.read && e.value.exceeds(v)
		e.value = v
		if again {
			m.forget(mark)
			again = v.truth != allowed
		}
	}
	m.stack = m.stack[:len(m.stack)-1]
	m.complete(at, mark)
	m.low, m.truncated = min(low, m.low), cut || m.truncated
	return v
}

// body evaluates the expression of a program.
func (w *walk) body(program int32, n store.ObjectID) value {
	p := &w.g.programs[program]
	if p.search >= 0 && w.maySearch() {
		if v, ok := w.search(p.search, n); ok {
			return v
		}
	}
	return w.eval(p.body, n)
}

// complete stores the value of an entry. Allowed is final, because values only rise, and so is
// a value that does not depend on entries in progress. The first entry of a cycle makes the
// others final; until then they are provisional.
func (m *memo) complete(at int32, mark int) {
	e := &m.entries[at]
	if e.value.truth == allowed {
		m.low = noLow
	}
	if e.value.truth == allowed || e.value.truth == denied && m.low == noLow {
		m.truncated = false // another value in place of the error would change nothing
	}
	e.state, e.truncated = final, m.truncated
	switch {
	case m.low < e.position:
		e.state, e.low = provisional, m.low
		for _, i := range m.provisional[mark:] {
			m.entries[i].low = min(m.entries[i].low, m.low)
		}
		m.provisional = append(m.provisional, at)
	case len(m.provisional) > mark:
		m.finalize(at, mark)
	}
	if m.low >= e.position {
		m.low = noLow
	}
}

// finalize makes all entries of a cycle final. If one of them was cut off by the depth limit,
// errors and conditional values of all of them count as cut off.
func (m *memo) finalize(at int32, mark int) {
	head, cut := &m.entries[at], m.truncated
	for _, i := range m.provisional[mark:] {
		e := &m.entries[i]
		cut = cut || e.state == provisional && e.low >= head.position && e.truncated
	}
	waiting := m.provisional[:mark]
	for _, i := range m.provisional[mark:] {
		switch e := &m.entries[i]; {
		case e.state != provisional:
		case e.low < head.position:
			waiting = append(waiting, i)
		default:
			e.state, e.truncated = final, cut && e.value.truth != denied
		}
	}
	m.provisional = waiting
	if head.value.truth == conditional || head.value.truth == failed {
		head.truncated, m.truncated = cut, cut
	}
}

// forget marks the provisional entries since mark as stale, because a value that they used has
// risen. They keep their values as lower bounds.
func (m *memo) forget(mark int) {
	for _, i := range m.provisional[mark:] {
		if e := &m.entries[i]; e.state == provisional {
			e.state = stale
		}
	}
	m.provisional = m.provisional[:mark]
}
