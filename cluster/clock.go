package cluster

import (
	"sync"
	"time"
)

const (
	// maxClockLead is how far the cluster's time follows forward jumps of the wall clock, in total,
	// without confirmation from other voters. The allowance refills by one part in clockDrift of the
	// time that passes.
	maxClockLead = int64(10 * time.Second)
	// clockDrift bounds the relative rate difference of two clocks: one part in
	// 1,000.
	clockDrift = 1000
)

// clock provides the timestamps of commands.
//
// A timestamp that is too far ahead does lasting harm: tuples that have expired stay expired. So
// clock does not follow the wall clock blindly. It starts from the newest time that it has returned
// or seen in the log, and measures the time since then with the monotonic clock. The result follows
// the wall clock only within bounds: it advances at about the monotonic rate even if the wall clock
// is set back, and it gains at most maxClockLead if the wall clock jumps ahead.
type clock struct {
	// wall returns the wall clock in Unix nanoseconds.
	wall func() int64
	// mono returns nanoseconds since an arbitrary start. If it is nil, wall is trusted, except that
	// the time never goes backwards.
	mono func() int64

	// mu guards the fields below.
	mu sync.Mutex
	// base is the newest time that was returned or seen in the log. It never decreases.
	base int64
	// baseMono is the value that mono had when the time was base.
	baseMono int64
	// slack is the part of maxClockLead that was still unused at baseMono.
	slack int64
	// known says that base was the current time at baseMono, and not the time of an old log entry.
	known bool
}

// bounds returns the range of valid times and the remaining slack. The caller
// must hold mu.
func (c *clock) bounds() (earliest, latest, slack int64) {
	elapsed := c.mono() - c.baseMono
	drift := elapsed / clockDrift
	slack = min(c.slack+drift, maxClockLead)
	return c.base + elapsed - drift, c.base + elapsed + slack, slack
}

// now returns the time for a command. It never goes backwards.
func (c *clock) now() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mono == nil {
		c.base = max(c.base, c.wall())
		return c.base
	}
	earliest, latest, slack := c.bounds()
	now := min(max(c.wall(), earliest), latest)
	c.base = now
	c.baseMono = c.mono()
	c.slack = min(slack, latest-now)
	return now
}

// observe records that a command with time t has been applied. live says that
// it was committed only a moment ago, so that t is the current time.
func (c *clock) observe(t int64, live bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.raiseBase(t)
	c.known = c.known || live
}

// advance moves the time forward to t, which comes from a better source than the wall clock, such
// as the median of the voters' clocks. If the time is already known, advance ignores a t that is
// within the bounds.
func (c *clock) advance(t int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.known && c.mono != nil {
		if _, latest, _ := c.bounds(); t <= latest {
			// Accepting t would let the slack be used again and again.
			return
		}
	}
	c.raiseBase(t)
	c.known = true
}

// raiseBase sets base to t if that is later. The caller must hold mu.
func (c *clock) raiseBase(t int64) {
	if c.mono == nil {
		c.base = max(c.base, t)
		return
	}
	earliest, _, slack := c.bounds()
	switch {
	case !c.known && t > c.base:
		// The clock only continued from an old log entry, so it starts over with the full slack.
		c.slack = maxClockLead
	case t > earliest:
		c.slack = slack
	default:
		return
	}
	c.base = t
	c.baseMono = c.mono()
}

// isKnown reports whether now returns the current time. Otherwise it only
// continues from the newest command in the log, which may be old.
func (c *clock) isKnown() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known || c.mono == nil
}

// offset returns how far the wall clock is outside the bounds of valid times. The result is
// positive if the wall clock is ahead and negative if it is behind. It is 0 if the current time is
// not known. Being up to twice maxClockLead behind is tolerated, because other leaders may have
// moved the time ahead.
func (c *clock) offset() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mono == nil || !c.known {
		return 0
	}
	wall := c.wall()
	earliest, latest, _ := c.bounds()
	switch {
	case wall > latest:
		return time.Duration(wall - latest)
	case wall < earliest-2*maxClockLead:
		return time.Duration(wall - earliest)
	}
	return 0
}
