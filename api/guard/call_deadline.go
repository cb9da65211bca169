package guard

import (
	"context"
	"sync/atomic"
	"time"
)

// A lazyDeadline is a context that delays starting its timeout, so that a fast check neither creates a timer
// nor reads the clock. The timeout starts on the first call to Done or Deadline, or after several calls to
// Err.
//
// The parent context must be canceled when the request ends, because nothing else stops the timer.
type lazyDeadline struct {
	context.Context
	// timeout is how long the context lasts once the timer starts. It is ignored if it is 0 or the parent has
	// a deadline.
	timeout time.Duration
	// timed is the derived context that carries the timeout. It is nil until the timer has started.
	timed atomic.Pointer[context.Context]
	// polls counts the calls to Err that were made before the timer started.
	polls atomic.Int32
}

// freePolls is how many times Err can be called without starting the timer. A cheap check stays below this
// number.
const freePolls = 8

func (d *lazyDeadline) Deadline() (time.Time, bool) { return d.startTimer().Deadline() }

func (d *lazyDeadline) Done() <-chan struct{} { return d.startTimer().Done() }

func (d *lazyDeadline) Err() error {
	if d.timed.Load() == nil && d.polls.Add(1) <= freePolls {
		return d.Context.Err()
	}
	return d.startTimer().Err()
}

// Value implements context.Context. After the timer has started, it consults the timeout context, so that
// context.Cause reports the timeout.
func (d *lazyDeadline) Value(key any) any { return d.current().Value(key) }

// current returns the timeout context, or the parent context if the timer has not started yet.
func (d *lazyDeadline) current() context.Context {
	if timed := d.timed.Load(); timed != nil {
		return *timed
	}
	return d.Context
}

// startTimer starts the timeout if it has not started yet, and returns the context that carries it.
func (d *lazyDeadline) startTimer() context.Context {
	if timed := d.timed.Load(); timed != nil {
		return *timed
	}
	timed, cancel := d.Context, func() {}
	if _, hasDeadline := timed.Deadline(); !hasDeadline && d.timeout > 0 {
		timed, cancel = context.WithTimeout(timed, d.timeout)
	}
	defer func() {
		if d.timed.Load() != &timed { // another goroutine won the race
			cancel()
		}
	}()
	d.timed.CompareAndSwap(nil, &timed)
	return d.current()
}
