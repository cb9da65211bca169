package graph

import (
	"math"

	"github.com/pemba-authz/pemba/store"
)

// entryState says how far the evaluation of a memo entry has come.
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

// entry is the result of one program on one object.
type entry struct {
	// value is only a lower bound until the state is final.
	value   value
	program int32
	object  store.ObjectID
	// position is the index of the entry on memo.stack while it is in progress.
	position int32
	// low is the lowest stack position that a provisional entry depends on: Tarjan's lowlink.
	low int32
	// depth and stratum are the walk's depth and the memo's stratum when the entry was evaluated.
	depth   int32
	stratum int32
	state   entryState
	// read is set if the value was used while the entry was in progress, which implies a cycle.
	read bool
	// truncated is set if the value depends on a branch that the depth limit cut off.
	truncated bool
	// decision is the memo.decision that last evaluated or accepted the entry.
	decision uint32
}

// noLow means that a value does not depend on an entry in progress.
const noLow = math.MaxInt32

// memo remembers the value of each program on each object that a walk has visited. The cost of a
// question therefore grows with the number of objects, and not with the number of paths to them.
//
// The memo also resolves cycles. It finds them as Tarjan's algorithm finds strongly connected
// components, and evaluates each cycle repeatedly until its values stop rising.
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
	// decision numbers the decisions that share this memo, such as those of a list.
	decision uint32

	// low and truncated collect the fields of the same names for the entry that is being evaluated.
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
func (m *memo) entry(program int32, n store.ObjectID) (index int32, isNew bool) {
	index, isNew = m.table.add(program, n)
	if isNew {
		m.entries = append(m.entries, entry{program: program, object: n})
	}
	return index, isNew
}

// lookup returns the value of an entry. known is false if the entry must still be evaluated. For an
// entry in progress it returns the value so far. If a negation lies between such an entry and the
// caller, the entry depends on its own negation, and lookup aborts the walk so that the solver can
// take over.
func (w *walk) lookup(index int32) (v value, known bool) {
	m := &w.memo
	e := &m.entries[index]
	fits := !e.truncated || int32(w.depth) >= e.depth
	// An entry of an earlier decision is valid only at the depth that it had then, or at a smaller one.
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
		// The entry was evaluated at a depth that does not fit, so its value may be different here.
		e.state, e.value = stale, value{}
		return value{}, false
	}
	m.truncated = m.truncated || e.truncated
	return e.value, true
}

// fixpoint evaluates an entry and returns its value. If a cycle has used the entry's value so far, and
// the value has risen since, fixpoint evaluates the entry again until nothing changes. This yields
// the least fixpoint. The loop ends because values only rise.
func (w *walk) fixpoint(index int32) value {
	m := &w.memo
	mark := len(m.provisional)
	outerLow, outerTruncated := m.low, m.truncated
	e := &m.entries[index]
	program, n := e.program, e.object
	e.state, e.position = inProgress, int32(len(m.stack))
	e.stratum, e.depth = m.stratum, int32(w.depth)
	e.decision = m.decision
	m.stack = append(m.stack, index)
	var v value
	for again := true; again; {
		w.steps++
		m.low, m.truncated = noLow, false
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
func (w *walk) body(program int32, n store.ObjectID) value {
	p := &w.g.programs[program]
	if p.search >= 0 && w.canUseSearch() {
		if v, ok := w.search(p.search, n); ok {
			return v
		}
	}
	return w.eval(p.body, n)
}

// complete sets the state of an entry that has been evaluated. mark is the length that m.provisional
// had when the evaluation began.
//
// The entry is final if it is allowed, because no value is higher, or if it depends on no entry lower
// on the stack. Otherwise it is provisional until the first entry of its cycle completes.
func (m *memo) complete(index int32, mark int) {
	e := &m.entries[index]
	if e.value.truth == allowed {
		m.low = noLow
	}
	if e.value.truth == allowed || e.value.truth == denied && m.low == noLow {
		// The branch that was cut off could not have changed this value.
		m.truncated = false
	}
	e.state, e.truncated = final, m.truncated
	switch {
	case m.low < e.position:
		e.state, e.low = provisional, m.low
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

// finalize makes the provisional entries final that belong to the cycle that begins at index. If
// the depth limit has truncated one of them, it marks all of them as truncated, unless they are denied.
func (m *memo) finalize(index int32, mark int) {
	head, truncated := &m.entries[index], m.truncated
	for _, i := range m.provisional[mark:] {
		e := &m.entries[i]
		truncated = truncated || e.state == provisional && e.low >= head.position && e.truncated
	}
	waiting := m.provisional[:mark]
	for _, i := range m.provisional[mark:] {
		switch e := &m.entries[i]; {
		case e.state != provisional:
			// The entry has become stale or final since it was listed.
		case e.low < head.position:
			waiting = append(waiting, i)
		default:
			e.state, e.truncated = final, truncated && e.value.truth != denied
		}
	}
	m.provisional = waiting
	if head.value.truth == conditional || head.value.truth == failed {
		head.truncated, m.truncated = truncated, truncated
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
