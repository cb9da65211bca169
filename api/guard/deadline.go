package guard

import (
	"context"
	"sync/atomic"
	"time"
)

// A lazyDeadline is a context whose timeout starts only when it is needed. The timer starts at the first
// call of Done or Deadline, or after several calls of Err. So a check that is answered from local data
// needs neither a timer nor the clock. The parent context must end with the request, because that is
// what stops the timer.
type lazyDeadline struct {
	context.Context
	// timeout does not apply if it is 0, or if the parent has a deadline.
	timeout time.Duration
	// timed is the context with the timer. It is nil until the timer has started.
	timed atomic.Pointer[context.Context]
	// polls counts the calls of Err before the timer has started.
	polls atomic.Int32
}

// freePolls is how often Err can be called without starting the timer. A cheap check calls it less often.
const freePolls = 8

func (d *lazyDeadline) Deadline() (time.Time, bool) { return d.startTimer().Deadline() }

func (d *lazyDeadline) Done() <-chan struct{} { return d.startTimer().Done() }

func (d *lazyDeadline) Err() error {
	if d.timed.Load() == nil && d.polls.Add(1) <= freePolls {
		return d.Context.Err()
	}
	return d.startTimer().Err()
}

// Value asks the timed context once that exists, so that context.Cause finds the timeout.
func (d *lazyDeadline) Value(key any) any { return d.current().Value(key) }

// current returns the context with the timer if the timer has started, and otherwise the parent.
func (d *lazyDeadline) current() context.Context {
	if timed := d.timed.Load(); timed != nil {
		return *timed
	}
	return d.Context
}

// startTimer starts the timer, unless it has started already, and returns the context that has it.
func (d *lazyDeadline) startTimer() context.Context {
	if timed := d.timed.Load(); timed != nil {
		return *timed
	}
	timed, cancel := d.Context, func() {}
	if _, hasDeadline := timed.Deadline(); !hasDeadline && d.timeout > 0 {
		timed, cancel = context.WithTimeout(timed, d.timeout)
	}
	defer func() {
		if d.timed.Load() != &timed { // another goroutine was first
			cancel()
		}
	}()
	d.timed.CompareAndSwap(nil, &timed)
	return d.current()
}
