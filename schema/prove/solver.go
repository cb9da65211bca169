package prove

import "slices"

// A literal is a variable or its negation. Variable v has the literals 2v and 2v+1.
type literal int32

// These literals are the constants true and false. They belong to variable 0, which every solver sets to
// true.
const (
	always literal = 0
	never  literal = 1
)

func (l literal) not() literal  { return l ^ 1 }
func (l literal) variable() int { return int(l >> 1) }

// A clause requires at least one of its literals to be true. The first two are its watched literals.
type clause []literal

// A solver is a small SAT solver with conflict-driven clause learning (CDCL). It follows "An Extensible
// SAT-solver" by Eén and Sörensson (2003), but decides variables in a fixed order.
type solver struct {
	budget *budget
	// isTrue and watches are indexed by literal. A variable has no value if neither literal is true.
	isTrue  []bool
	watches [][]clause
	// assignments is indexed by variable. An element is valid only while its variable has a value.
	assignments []assignment
	// trail lists the true literals in the order in which they were assigned. Unit propagation has processed
	// trail[:propagated].
	trail      []literal
	propagated int
	// decisions holds the position in trail of each decision. Its length is the current level.
	decisions []int
	// isUnsatisfiable is set once the clauses are known to contradict each other.
	isUnsatisfiable bool
}

type assignment struct {
	level int
	// reason is the clause that forced the value, with the forced literal first. It is nil for a decision.
	reason clause
}

func newSolver(b *budget) *solver {
	s := &solver{budget: b}
	s.assign(s.newVariable(), nil)
	return s
}

// newVariable returns the positive literal of a new variable.
func (s *solver) newVariable() literal {
	s.budget.spend(allocationSteps)
	s.isTrue = append(s.isTrue, false, false)
	s.watches = append(s.watches, nil, nil)
	s.assignments = append(s.assignments, assignment{})
	return literal(len(s.isTrue) - 2)
}

// add adds a clause, and discards the current solution. It takes ownership of c.
func (s *solver) add(c clause) {
	s.budget.spend(allocationSteps + len(c))
	s.backtrack(0)
	if slices.ContainsFunc(c, func(l literal) bool { return s.isTrue[l] }) {
		return
	}
	slices.Sort(c)
	c = slices.DeleteFunc(slices.Compact(c), func(l literal) bool { return s.isTrue[l.not()] })
	switch len(c) {
	case 0:
		s.isUnsatisfiable = true
	case 1:
		s.assign(c[0], nil)
	default:
		s.watch(c)
	}
}

func (s *solver) watch(c clause) {
	s.watches[c[0]] = append(s.watches[c[0]], c)
	s.watches[c[1]] = append(s.watches[c[1]], c)
}

func (s *solver) assign(l literal, reason clause) {
	s.isTrue[l] = true
	s.assignments[l.variable()] = assignment{level: len(s.decisions), reason: reason}
	s.trail = append(s.trail, l)
}

// solve reports whether the clauses are satisfiable, and leaves the solution in s.isTrue. It decides the
// inputs in order and tries false first, so an input is true only if the earlier inputs require it. The
// values of the inputs must determine the values of all other variables.
func (s *solver) solve(inputs []literal) bool {
	next := 0
	for !s.isUnsatisfiable {
		s.budget.spend(1)
		conflict := s.propagate()
		switch {
		case conflict != nil:
			s.learn(conflict)
			next = 0
		case next == len(inputs):
			return true
		case s.isTrue[inputs[next]] || s.isTrue[inputs[next].not()]:
			next++
		default:
			s.decisions = append(s.decisions, len(s.trail))
			s.assign(inputs[next].not(), nil)
		}
	}
	return false
}

// propagate performs unit propagation: it assigns every literal that a clause forces. It returns a
// conflicting clause, or nil if there is no conflict.
func (s *solver) propagate() clause {
	for ; s.propagated < len(s.trail); s.propagated++ {
		falsified := s.trail[s.propagated].not()
		watching := s.watches[falsified]
		kept := watching[:0]
		for i, c := range watching {
			if s.moveWatch(c, falsified) {
				continue
			}
			kept = append(kept, c)
			if s.isTrue[c[0].not()] {
				s.watches[falsified] = append(kept, watching[i+1:]...)
				return c
			}
			if !s.isTrue[c[0]] {
				s.assign(c[0], c)
			}
		}
		s.watches[falsified] = kept
	}
	return nil
}

// moveWatch is called when a watched literal of c has become false. It tries to watch another literal
// instead, and reports whether it found one. If not, c[0] is the only literal that can satisfy the clause.
func (s *solver) moveWatch(c clause, falsified literal) bool {
	s.budget.spend(len(c))
	if c[0] == falsified {
		c[0], c[1] = c[1], c[0]
	}
	if s.isTrue[c[0]] {
		return false
	}
	for i := 2; i < len(c); i++ {
		if !s.isTrue[c[i].not()] {
			c[1], c[i] = c[i], c[1]
			s.watches[c[1]] = append(s.watches[c[1]], c)
			return true
		}
	}
	return false
}

// learn adds a clause that prevents the conflict, and backtracks to the level at which that clause forces a
// literal.
func (s *solver) learn(conflict clause) {
	if len(s.decisions) == 0 {
		s.isUnsatisfiable = true
		return
	}
	learned := s.analyze(conflict)
	level := 0
	for i := 1; i < len(learned); i++ {
		if other := s.assignments[learned[i].variable()].level; other > level {
			level = other
			learned[1], learned[i] = learned[i], learned[1]
		}
	}
	s.backtrack(level)
	if len(learned) > 1 {
		s.watch(learned)
	}
	s.assign(learned[0], learned)
}

// analyze replaces the literals of a conflict by their reasons until only one literal of the current level is
// left (the first unique implication point). It returns the resulting clause, with that literal first.
func (s *solver) analyze(conflict clause) clause {
	s.budget.spend(allocationSteps + len(s.assignments))
	isSeen := make([]bool, len(s.assignments))
	learned := clause{never}
	// open counts the literals at the current level that still have to be resolved.
	open := 0
	position := len(s.trail)

	for c := conflict; ; {
		s.budget.spend(len(c))
		for _, l := range c {
			level := s.assignments[l.variable()].level
			switch {
			case isSeen[l.variable()] || level == 0:
				// The literal has been counted, or is always false.
			case level == len(s.decisions):
				open++
			default:
				learned = append(learned, l)
			}
			isSeen[l.variable()] = true
		}

		position--
		for !isSeen[s.trail[position].variable()] {
			position--
		}

		open--
		if open == 0 {
			learned[0] = s.trail[position].not()
			return learned
		}
		c = s.assignments[s.trail[position].variable()].reason
	}
}

// backtrack undoes all decisions above the given level, and the assignments that followed from them.
func (s *solver) backtrack(level int) {
	if level >= len(s.decisions) {
		return
	}
	end := s.decisions[level]
	for _, l := range s.trail[end:] {
		s.isTrue[l] = false
	}
	s.trail = s.trail[:end]
	s.propagated = end
	s.decisions = s.decisions[:level]
}
