package guard

import (
	"context"
	"sync/atomic"
	"time"
)

// A lazyDeadline is a context with a deadline whose timer starts only when the handler waits. So a
// check that is answered from local data needs none. The parent must end with the request, which
// stops the timer.
type lazyDeadline struct {
	context.Context
	deadline time.Time // zero = only that of the parent
	timed    atomic.Pointer[context.Context]
}

func (c *lazyDeadline) Deadline() (time.Time, bool) {
	if c.deadline.IsZero() {
		return c.Context.Deadline()
	}
	return c.deadline, true
}

func (c *lazyDeadline) Done() <-chan struct{} {
	if c.deadline.IsZero() {
		return c.Context.Done()
	}
	return c.startTimer().Done()
}

func (c *lazyDeadline) Err() error {
	if !c.deadline.IsZero() && time.Until(c.deadline) <= 0 {
		<-c.Done() // immediately, or as soon as the timer has fired
	}
	return c.current().Err()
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
	if c.timed.Load() == nil {
		timed, cancel := context.WithDeadline(c.Context, c.deadline)
		defer func() {
			if c.timed.Load() != &timed {
				cancel()
			}
		}()
		c.timed.CompareAndSwap(nil, &timed)
	}
	return c.current()
}
