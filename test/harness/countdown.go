package harness

import "context"

// A Countdown is a context that ends after a number of calls of Err. It lets a test interrupt a computation
// at an exact step. Its channel Done does not close, and it is not safe for concurrent use.
type Countdown struct {
	context.Context
	// Left is the number of calls of Err that still return nil. Each further call makes it more negative.
	Left int
	// Cause is what Err returns in the end.
	Cause error
}

// EndsAfter returns a context whose method Err returns nil the given number of times, and then cause.
func EndsAfter(calls int, cause error) *Countdown {
	return &Countdown{Context: context.Background(), Left: calls, Cause: cause}
}

// Err counts the call.
func (c *Countdown) Err() error {
	c.Left--
	if c.Left < 0 {
		return c.Cause
	}
	return nil
}
