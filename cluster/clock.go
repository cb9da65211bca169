package cluster

import (
	"sync"
	"time"
)

const (
	// maxClockLead is how far the wall clock may jump ahead, in total, before
	// other evidence is needed. The used part comes back slowly, see clockDrift.
	maxClockLead = int64(10 * time.Second)
	// clockDrift bounds the relative rate difference of two clocks: one part in
	// 1,000.
	clockDrift = 1000
)

// clock provides the time for commands. A time that is ahead cannot be
// corrected later: expired tuples stay expired, and request IDs stay too old.
// So a change of the wall clock must not change the time at once. The monotonic
// clock bounds it: starting at the newest time given or seen in the log, the
// time advances at least at about the rate of the monotonic clock, even if the
// wall clock is set back, and gets ahead of it by maxClockLead at most.
type clock struct {
	wall func() int64 // Unix nanoseconds
	mono func() int64 // nanoseconds from an arbitrary start; nil = wall is never set

	mu       sync.Mutex
	base     int64 // guarded by mu; the newest time given or seen
	baseMono int64 // guarded by mu; value of mono when the time was base
	slack    int64 // guarded by mu; remaining part of maxClockLead at that moment
	known    bool  // guarded by mu; base was the current time, not that of an old log entry
}

// bounds returns the range of valid times and the remaining slack. The caller
// must hold mu.
func (c *clock) bounds() (earliest, latest, slack int64) {
	gone := c.mono() - c.baseMono
	drift := gone / clockDrift
	slack = min(c.slack+drift, maxClockLead)
	return c.base + gone - drift, c.base + gone + slack, slack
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
	c.base, c.baseMono, c.slack = now, c.mono(), min(slack, latest-now)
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

// advance sets the time to t, based on better evidence than the wall clock, if
// t is later than the wall clock could justify.
func (c *clock) advance(t int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.known && c.mono != nil {
		if _, latest, _ := c.bounds(); t <= latest {
			return // otherwise the slack could be used repeatedly
		}
	}
	c.raiseBase(t)
	c.known = true
}

// raiseBase sets base to t if that is later. The caller must hold mu.
func (c *clock) raiseBase(t int64) {
	if c.mono == nil {
		c.base = max(c.base, t)
	} else if earliest, _, slack := c.bounds(); !c.known && t > c.base {
		c.base, c.baseMono, c.slack = t, c.mono(), maxClockLead
	} else if t > earliest {
		c.base, c.baseMono, c.slack = t, c.mono(), slack
	}
}

// isKnown reports whether now returns the current time. Otherwise it only
// continues from the newest command in the log, which may be old.
func (c *clock) isKnown() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.known || c.mono == nil
}

// offset returns how far the wall clock is outside the bounds: positive if it
// is ahead, negative if it is behind. It tolerates being behind by the slack of
// other nodes. It is 0 if there is nothing to compare with.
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
