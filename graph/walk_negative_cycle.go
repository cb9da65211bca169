package graph

import "github.com/pemba-authz/pemba/store"

// solver evaluates a query whose tuples form a cycle through a negation. The memo cannot handle such a cycle,
// because a negation makes values fall as well as rise. The solver computes the well-founded semantics with
// the alternating fixpoint of Van Gelder (1993).
//
// Each memo entry has a lower and an upper bound, initially denied and allowed. Rounds compute the two bounds
// in turn. Each round is a least fixpoint in which negations use the bounds of earlier rounds. If the two
// bounds of the query meet, the cycle did not matter. The walk still evaluates the operators, but gets the
// value of each program from the solver.
//
// For example, let view = viewer - foe->view, and let ann be a viewer of a, b and c. The foes of a are b and
// c, the foe of b is a, and c has none. A walk that starts at a and visits b first returns to a through a
// negation, and aborts. The solver then finds:
//
//  1. Lower bounds: c is allowed, because it has no foes. a and b stay denied, because their foes might be
//     allowed.
//  2. Upper bounds: a is denied, because its foe c is certainly allowed. The bounds of a have met.
//  3. Lower bounds: b is allowed, because its only foe is certainly denied.
//
// Without c, the bounds of a would never move, and the check would fail with a NegativeCycleError.
type solver struct {
	// lows and highs hold the latest bounds of each memo entry.
	lows, highs []value
	// high is set while an upper bound is being computed.
	high bool
	// fixed is true while evaluating the operand of a negation. Programs then take their values from the
	// stored bounds, not from the current round.
	fixed bool
}

// abortForSolver aborts the walk because it has found a cycle through a negation. The cycle closes at the
// memo entry with the given index. An error describing the cycle is saved in w.cycle, in case the solver
// cannot decide the query either.
func (w *walk) abortForSolver(index int32) value {
	m := &w.memo
	from := m.entries[index].position
	if m.entries[index].state == provisional {
		from = m.entries[index].low
	}
	var path []string
	for _, i := range m.stack[from:] {
		if e := &m.entries[i]; !w.g.programs[e.program].source.IsHelper() {
			path = append(path, w.nameOf(atom{e.program, e.object}))
		}
	}
	w.cycle = w.fail(&NegativeCycleError{path})
	return value{truth: aborted}
}

// solve evaluates a program on the object with a new solver. If the solver cannot determine the value, solve
// returns the failure saved in w.cycle.
func (w *walk) solve(program int32, object store.ObjectID) value {
	s := &solver{}
	w.solver = s
	w.memo.reset()
	w.solverValue(program, object)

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
	low.missing |= high.missing
	low.limit = low.limit || high.limit
	return low
}

// solverValue returns the solver's current value for a program on the object. If necessary, it adds a memo
// entry, which the current round will evaluate.
func (w *walk) solverValue(program int32, object store.ObjectID) value {
	s := w.solver
	m := &w.memo
	if _, ok := m.table.find(program, object); !ok {
		if w.depth > w.limits.Depth {
			return w.tooDeep()
		}
		index, _ := m.entry(program, object)
		m.entries[index].depth = int32(w.depth)
		s.lows = append(s.lows, value{truth: denied})
		s.highs = append(s.highs, value{truth: allowed})
	}

	index, _ := m.entry(program, object)
	switch {
	case !s.fixed:
		return m.entries[index].value
	case s.high:
		return s.highs[index]
	}
	return s.lows[index]
}

// round recomputes one bound of every entry: the upper bound if the argument is true, and the lower bound
// otherwise. It reports whether any bound changed or any entry was added. If ok is false, the walk must stop.
func (w *walk) round(high bool) (changed, ok bool) {
	solver := w.solver
	memo := &w.memo
	solver.high = high
	before := len(memo.entries)
	for i := range memo.entries {
		memo.entries[i].value = value{truth: denied}
	}

	for rising := true; rising; {
		rising = false
		w.err = w.pause()
		if w.err != nil {
			return false, false
		}

		for i := 0; i < len(memo.entries); i++ {
			e := memo.entries[i]
			w.steps++
			w.depth = int(e.depth)
			v := w.eval(w.g.programs[e.program].body, e.object)
			if v.truth == aborted {
				return false, false
			}
			v = or(e.value, v)
			rising = rising || e.value.risesTo(v)
			memo.entries[i].value = v
		}
	}

	bounds := solver.lows
	if high {
		bounds = solver.highs
	}
	changed = len(memo.entries) > before
	for i := range memo.entries {
		changed = changed || bounds[i].truth != memo.entries[i].value.truth
		bounds[i] = memo.entries[i].value
	}

	// The depth limit may have cut off a new entry before a shorter path reached it. The bounds would then
	// rest on a failure that no longer occurs, and could alternate forever. So start again with all entries.
	if memo.truncated && len(memo.entries) > before {
		for i := range memo.entries {
			solver.lows[i] = value{truth: denied}
			solver.highs[i] = value{truth: allowed}
		}
	}
	return changed, true
}

// negate returns a bound for the negation of rewrite i on the object. It returns the upper bound if s.high is
// set, and the lower bound otherwise. To find the bound, it negates each truth value that the rewrite could
// have.
func (s *solver) negate(w *walk, i int32, object store.ObjectID) value {
	fixed, high := s.fixed, s.high
	s.fixed = true
	s.high = false
	low := w.eval(i, object)
	s.high = true
	top := w.eval(i, object)
	s.fixed, s.high = fixed, high
	if low.truth == aborted || top.truth == aborted {
		return value{truth: aborted}
	}

	out := not(low)
	for t := low.truth + 1; t <= top.truth; t++ {
		v := top
		if t != top.truth {
			v = value{truth: t, cause: w.cycle.cause, missing: low.missing | top.missing, limit: low.limit || top.limit}
		}
		v = not(v)
		if (high && v.truth > out.truth) || (!high && v.truth < out.truth) {
			out = v
		}
	}
	return out
}
