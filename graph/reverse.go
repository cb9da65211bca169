package graph

import (
	"context"
	"iter"

	"github.com/pemba-authz/pemba/store"
)

// expensiveWalk is the number of reads after which a walk starts its reverse search.
const expensiveWalk = 1024

// reverseSearch tries to answer a check from the subject, while the walk works from the object.
//
// A permission can depend on everything below an object, although only a few tuples name the
// subject. The reverse search follows those few tuples, as ListObjects does, and looks only for
// the object of the check. Neither side knows which of them will finish first, so they take
// turns of about the same number of reads: whenever an expensive walk pauses, it calls takeTurn.
//
// The search is only a shortcut. It may decide "allowed" or "denied", which ends the walk. It
// leaves errors and conditional answers to the walk.
type reverseSearch struct {
	state   reverseState
	program int32
	object  store.ObjectID

	// answer is the result of the search. It is valid in the state reverseAnswered.
	answer Answer

	// resume and stop control the coroutine that runs the search. The first turn sets them.
	resume func() (struct{}, bool)
	stop   func()
}

// reverseState says what a reverseSearch can contribute to its check.
type reverseState uint8

const (
	// reverseOff means that the check has no reverse search, or that the search has given up.
	reverseOff reverseState = iota
	// reverseActive means that the search waits for its next turn.
	reverseActive
	// reverseAnswered means that the search has decided the check.
	reverseAnswered
)

// begin prepares a search for a program on an object. No work is done until the first turn.
func (s *reverseSearch) begin(program int32, object store.ObjectID) {
	s.state = reverseActive
	s.program, s.object = program, object
}

// end stops the search if it is still running, and turns it off.
func (s *reverseSearch) end() {
	if s.stop != nil {
		s.stop()
		s.resume, s.stop = nil, nil
	}
	s.state = reverseOff
}

// isDue reports whether the search gets a turn now that w pauses. It gets none after w has met a
// cycle through a negation, because only the solver can decide such a check.
func (s *reverseSearch) isDue(w *walk) bool {
	return s.state == reverseActive && w.reads >= expensiveWalk && w.cycle.truth != failed
}

// takeTurn runs the search for the check of w until the search pauses or finishes.
func (s *reverseSearch) takeTurn(w *walk) {
	if s.resume == nil {
		s.resume, s.stop = iter.Pull(func(yield func(struct{}) bool) {
			s.run(w, &turnScheduler{check: w.scheduler, yield: yield})
		})
	}
	s.resume()
}

// run lists the object of the check, if the subjects of w have the permission on it. It stores the
// outcome in s.state and s.answer.
func (s *reverseSearch) run(w *walk, turns Scheduler) {
	r := Resolved{
		Program: s.program, Object: s.object, Context: w.caveats.context, Now: w.now, Scheduler: turns,
		limits: w.limits, isSpilled: true, overflow: w.subjects,
	}
	// The check is denied unless the object is listed.
	decision, isDecided := Denied, true
	answer, err := w.g.listObjects(w.ctx, w.view, r, selection{onlyObject: s.object}, func(l Listed) bool {
		decision = l.Decision
		isDecided = l.Err == nil && l.Decision == Allowed
		return false
	})
	if err != nil || !isDecided {
		s.state = reverseOff
		return
	}
	s.state = reverseAnswered
	s.answer = answer
	s.answer.Decision = decision
}

// turnScheduler is the Scheduler of the list that a reverse search runs. When the list pauses, the
// turn of the search is over and the walk continues.
type turnScheduler struct {
	// check is the scheduler of the whole check. It is nil if the check never waits for others.
	check Scheduler
	// yield suspends the search until its next turn. It returns false if there will be none.
	yield func(struct{}) bool
}

func (t *turnScheduler) Pause(ctx context.Context) error {
	if !t.yield(struct{}{}) {
		return context.Canceled
	}
	return ctx.Err()
}

func (t *turnScheduler) Acquire(ctx context.Context) error {
	if t.check == nil {
		return ctx.Err()
	}
	return t.check.Acquire(ctx)
}

func (t *turnScheduler) Lease(ctx context.Context) Lease { return LeaseFrom(ctx, t.check) }
