package guard

import (
	"context"
	"sync/atomic"
	"time"
)

// A lazyDeadline is a context with a timeout that starts when the handler first waits, or has asked
// several times whether it should stop. So a check that is answered from local data needs neither
// timer nor clock. The parent must end with the request, which stops the timer.
type lazyDeadline struct {
	context.Context
	timeout time.Duration // 0 = none; it does not apply if the parent has a deadline
	timed   atomic.Pointer[context.Context]
	polls   atomic.Int32 // calls of Err before the timer has started
}

// freePolls is more than the number of times that a cheap check calls Err.
const freePolls = 8

func (c *lazyDeadline) Deadline() (time.Time, bool) { return c.startTimer().Deadline() }

func (c *lazyDeadline) Done() <-chan struct{} { return c.startTimer().Done() }

func (c *lazyDeadline) Err() error {
	if c.timed.Load() == nil && c.polls.Add(1) <= freePolls {
		return c.Context.Err()
	}
	return c.startTimer().Err()
}

// Value also serves context.Cause.
func (c *lazyDeadline) Value(key any) any { return c.current().Value(key) }

func (c *lazyDeadline) current() context.Context {
	if timed := c.timed.Load(); timed != nil {
		return *timed
	}
	return c.Context
}

func (c *lazyDeadline) startTimer() context.Context {
	if timed := c.timed.Load(); timed != nil {
		return *timed
	}
	timed, cancel := c.Context, func() {}
	if _, hasDeadline := timed.Deadline(); !hasDeadline && c.timeout > 0 {
		timed, cancel = context.WithTimeout(timed, c.timeout)
	}
	defer func() {
		if c.timed.Load() != &timed { // another goroutine was first
			cancel()
		}
	}()
	c.timed.CompareAndSwap(nil, &timed)
	return c.current()
}
