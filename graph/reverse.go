package graph

import (
	"context"
	"errors"
	"iter"

	"github.com/pemba-authz/pemba/store"
)

// A permission can depend on everything below an object, while few tuples name its subject.
// So once a walk is expensive, a reverse search follows the tuples from the subject, as
// ListObjects does, and looks only for the question's object. Both work in turns, with
// about the same number of reads. The reverse search may end the question with allowed or
// denied. Everything else is left to the walk.

// expensiveWalk is the number of reads from which a walk is expensive.
const expensiveWalk = 1024

// errReversed ends a walk whose question the reverse search has answered.
var errReversed = errors.New("answered from the subject")

// reverseSearch is the Scheduler of a walk that may have one.
type reverseSearch struct {
	scheduler  Scheduler // of the question; nil = none
	walk       *walk
	program    int32
	object     store.ObjectID
	more       func() (struct{}, bool) // continues until the next pause; nil = not started
	stop       func()
	isDone     bool
	isAnswered bool
	answer     Answer
}

// begin lets the walk's question have a reverse search.
func (s *reverseSearch) begin(w *walk, program int32, object store.ObjectID) {
	s.scheduler, s.walk, s.program, s.object, s.isDone = w.scheduler, w, program, object, false
	w.scheduler = s
}

// end stops what is under way.
func (s *reverseSearch) end() {
	if s.more != nil {
		s.stop()
		s.more, s.stop = nil, nil
	}
	s.scheduler, s.walk = nil, nil
}

func (s *reverseSearch) Acquire(ctx context.Context) error {
	if s.scheduler == nil {
		return ctx.Err()
	}
	return s.scheduler.Acquire(ctx)
}

// Pause continues the reverse search until its next pause.
func (s *reverseSearch) Pause(ctx context.Context) error {
	if s.scheduler != nil {
		if err := s.scheduler.Pause(ctx); err != nil {
			return err
		}
	} else if ctx.Err() != nil {
		return ctx.Err()
	}
	if s.isDone || s.walk.reads < expensiveWalk || s.walk.cycle.truth == failed {
		return nil
	}
	return s.next()
}

func (s *reverseSearch) next() error {
	if s.more == nil {
		s.more, s.stop = iter.Pull(s.search)
	}
	if _, ok := s.more(); ok {
		return nil
	}
	if s.isDone = true; s.isAnswered {
		return errReversed
	}
	return nil
}

// search answers the question if it can. It yields at each pause.
func (s *reverseSearch) search(yield func(struct{}) bool) {
	w := s.walk
	r := Resolved{
		Program: s.program, Object: s.object, Context: w.caveats.context, Now: w.now, limits: w.limits, Scheduler: &reverseScheduler{s, yield},
		isSpilled: true, overflow: w.subjects,
	}
	decision, isDecided := Denied, true // what is not listed is denied
	answer, err := w.g.listObjects(w.ctx, w.view, r, selection{only: s.object}, func(l Listed) bool {
		decision, isDecided = l.Decision, l.Err == nil && l.Decision == Allowed
		return false
	})
	answer.Decision = decision
	s.answer, s.isAnswered = answer, err == nil && isDecided
}

// reverseScheduler is the Scheduler of a reverse search.
type reverseScheduler struct {
	search *reverseSearch
	yield  func(struct{}) bool
}

func (t *reverseScheduler) Acquire(ctx context.Context) error { return t.search.Acquire(ctx) }

func (t *reverseScheduler) Pause(ctx context.Context) error {
	if !t.yield(struct{}{}) {
		return context.Canceled
	}
	return ctx.Err()
}
