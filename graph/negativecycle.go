package graph

import "github.com/pemba-authz/pemba/store"

// solver evaluates a question that depends on its own negation, by the well-founded semantics
// (Van Gelder 1993, alternating fixpoint). Each entry has a lower and an upper bound. Each
// round computes the least fixpoint of one of them, with negations taken from the round
// before. Where the bounds meet, the cycle did not matter. The operators are evaluated by the
// walk; only calls are answered from the tables.
type solver struct {
	lows, highs []value // by entry: the last round's bounds
	high        bool    // the upper bound is being computed
	fixed       bool    // calls are answered from the last round, as in negations
}

// abortForSolver ends the walk and notes the cycle for the error message.
func (w *walk) abortForSolver(at int32) value {
	m := &w.memo
	from := m.entries[at].position
	if m.entries[at].state == provisional {
		from = m.entries[at].low
	}
	var path []string
	for _, i := range m.stack[from:] {
		e := &m.entries[i]
		path = append(path, w.nameOf(atom{e.program, e.node}))
	}
	w.cycle = w.fail(&NegativeCycleError{path})
	return value{truth: aborted}
}

// solve evaluates a program on an object.
func (w *walk) solve(program int32, n store.ObjectID) value {
	s := &solver{}
	w.solver = s
	w.memo.reset()
	w.answerFor(program, n)
	for changed := true; changed; {
		changed = false
		for _, high := range []bool{false, true} {
			rose, ok := w.round(high)
			if !ok {
				return value{truth: aborted}
			}
			changed = changed || rose
		}
	}
	low, high := s.lows[0], s.highs[0]
	if low.truth != high.truth {
		return w.cycle
	}
	low.missing, low.limit = low.missing|high.missing, low.limit || high.limit
	return low
}

// answerFor answers a call from the tables, and adds an entry if it is new.
func (w *walk) answerFor(program int32, n store.ObjectID) value {
	s, m := w.solver, &w.memo
	if _, ok := m.table.find(program, n); !ok {
		if w.depth > w.limits.Depth {
			return w.tooDeep()
		}
		at, _ := m.entry(program, n)
		m.entries[at].depth = int32(w.depth)
		s.lows, s.highs = append(s.lows, value{truth: denied}), append(s.highs, value{truth: allowed})
	}
	at, _ := m.entry(program, n)
	switch {
	case !s.fixed:
		return m.entries[at].value
	case s.high:
		return s.highs[at]
	}
	return s.lows[at]
}

// round computes one bound of all entries, including those that it adds. It reports whether a
// bound or the number of entries changed, and whether the question may continue.
func (w *walk) round(high bool) (changed, ok bool) {
	s, m := w.solver, &w.memo
	s.high = high
	before := len(m.entries)
	for i := range m.entries {
		m.entries[i].value = value{truth: denied}
	}
	for rising := true; rising; {
		rising = false
		if w.err = w.pause(); w.err != nil {
			return false, false
		}
		for i := 0; i < len(m.entries); i++ {
			e := m.entries[i]
			w.steps++
			w.depth = int(e.depth)
			v := w.eval(w.g.programs[e.program].body, e.node)
			if v.truth == aborted {
				return false, false
			}
			v = or(e.value, v)
			rising = rising || e.value.exceeds(v)
			m.entries[i].value = v
		}
	}
	bounds := s.lows
	if high {
		bounds = s.highs
	}
	changed = len(m.entries) > before
	for i := range m.entries {
		changed = changed || bounds[i].truth != m.entries[i].value.truth
		bounds[i] = m.entries[i].value
	}
	return changed, true
}

// negate returns the current bound of "not rewrite i": the smallest or largest negation of
// the values between the bounds of i.
func (s *solver) negate(w *walk, i int32, n store.ObjectID) value {
	fixed, high := s.fixed, s.high
	s.fixed, s.high = true, false
	low := w.eval(i, n)
	s.high = true
	top := w.eval(i, n)
	s.fixed, s.high = fixed, high
	if low.truth == aborted || top.truth == aborted {
		return value{truth: aborted}
	}
	out := not(low)
	for l := low.truth + 1; l <= top.truth; l++ {
		v := top
		if l != top.truth {
			v = value{l, w.cycle.cause, low.missing | top.missing, low.limit || top.limit}
		}
		if v = not(v); high == (v.truth > out.truth) && v.truth != out.truth {
			out = v
		}
	}
	return out
}
