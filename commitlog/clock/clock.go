// Package clock provides the time by which a node decides: the wall clock, but never a time before the watermark.
// Both storage modes use it. cluster/HEALTH.md explains the rules and their limits.
//
// All times are in Unix nanoseconds.
//
// This package is not part of the supported API and may change in any version.
package clock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

const (
	// Tolerance is the largest difference at which two clocks agree.
	Tolerance = store.ClockTolerance
	// CompareInterval is how often the owner of a Clock compares it with the voters' clocks.
	CompareInterval = time.Second
	// SaveInterval is how often the owner of a Clock saves its watermark.
	SaveInterval = time.Minute

	// minStep is how far the wall clock must move against the monotonic clock to count as a step.
	minStep = time.Second
	// verifyTimeout is how long Verified waits for a comparison.
	verifyTimeout = 3 * time.Second
)

// ErrWrong means that the node must neither answer nor lead, because its clock may be wrong.
var ErrWrong = errors.New("the clock of this node is not known to agree with the voters' clocks")

// A Reading is what a node's clock shows at one moment.
type Reading struct {
	Wall      int64
	Watermark store.Watermark
}

// Time returns the time by which the node decides.
func (r Reading) Time() int64 { return max(r.Wall, r.Watermark.Time) }

// Ahead returns how far the watermark is ahead of the wall clock, or 0 if it is not.
func (r Reading) Ahead() time.Duration { return time.Duration(r.Time() - r.Wall) }

// A Source returns the wall clock, and the nanoseconds of a monotonic clock since an arbitrary start.
type Source func() (wall, mono int64)

var processStart = time.Now()

// System is the Source of the operating system.
func System() (wall, mono int64) {
	now := time.Now()
	return now.UnixNano(), int64(now.Sub(processStart))
}

// A Clock is one node's wall clock and watermark. Its owner must run Watch. A Clock is safe for concurrent use, and
// reading it takes no lock.
type Clock struct {
	source   Source
	isManual bool
	// doubts makes Watch compare at once. Its capacity is 1.
	doubts chan struct{}
	// anchor and verdict are written only while mu is held.
	anchor  atomic.Pointer[anchor]
	verdict atomic.Pointer[verdict]

	mu sync.Mutex
	// shown is what a majority of the clocks has shown recently. Guarded by mu.
	shown history
}

// An anchor is a reading from which the watermark advances with the monotonic clock. It is immutable.
type anchor struct {
	Reading
	mono int64
	// isPaused is set while the clock is outvoted. The watermark then only follows that of the majority, because
	// it would otherwise run ahead of theirs, and keep the node outvoted after its clock has been repaired.
	isPaused bool
}

// watermarkAt returns the watermark at a later value of the monotonic clock. It advances at full speed up to the
// wall clock, and at half speed while it is ahead of it. A step of the wall clock counts only from the next
// anchor on, so the result never falls.
func (a *anchor) watermarkAt(mono int64) store.Watermark {
	w := a.Watermark
	if w.Time == 0 || a.isPaused {
		return w
	}
	elapsed := max(mono-a.mono, 0)
	w.Time = max(min(w.Time, a.Wall)+elapsed, w.Time+elapsed/2)
	return w
}

// A verdict is the result of a comparison. It is immutable.
type verdict struct {
	// isFinal is false before the first comparison.
	isFinal bool
	// skew is how far the wall clock was ahead of the monotonic clock.
	skew int64
	// isOutvoted says that a majority has contradicted this clock, and none has confirmed it since.
	isOutvoted bool
	// problem is the text of the alarm, or "" if there is none.
	problem string
	// replaced is closed after the next comparison.
	replaced chan struct{}
}

// covers reports whether the verdict still holds, because the wall clock has made no step since.
func (v *verdict) covers(wall, mono int64) bool {
	return v.isFinal && time.Duration(wall-mono-v.skew).Abs() < minStep
}

// New returns a clock without a watermark. It gets one from Raise or from a Comparison.
func New(source Source) *Clock {
	c := &Clock{source: faulty.Slew(source), doubts: make(chan struct{}, 1)}
	c.anchor.Store(&anchor{})
	c.verdict.Store(&verdict{replaced: make(chan struct{})})
	return c
}

// NewManual returns a clock whose time another party sets, such as a test or the server of a replica. It trusts now,
// and needs no comparisons. Its watermark follows now at once.
func NewManual(now func() int64) *Clock {
	c := New(func() (wall, mono int64) {
		t := now()
		return t, t
	})
	c.isManual = true
	c.verdict.Store(&verdict{isFinal: true, replaced: make(chan struct{})})
	c.Raise(store.Watermark{Time: max(now(), 1)})
	return c
}

// Watch calls compare at once, after each CompareInterval, and whenever a caller of Verified waits. It returns when
// ctx ends. compare must make a Comparison, but need not end it if the voters have not answered.
func (c *Clock) Watch(ctx context.Context, compare func()) {
	for ctx.Err() == nil && !c.isManual {
		compare()
		select {
		case <-time.After(CompareInterval):
		case <-c.doubts:
		case <-ctx.Done():
		}
	}
}

// Read returns what the clock shows, even if it is wrong. Decisions and commands use Verified instead.
func (c *Clock) Read() Reading {
	r, _ := c.read()
	return r
}

// Now returns the time of Read.
func (c *Clock) Now() time.Time { return time.Unix(0, c.Read().Time()) }

func (c *Clock) read() (r Reading, mono int64) {
	wall, mono := c.source()
	return Reading{Wall: wall, Watermark: c.anchor.Load().watermarkAt(mono)}, mono
}

// Verified returns what the clock shows. After a start or a step of the wall clock, it first waits for a
// comparison. It fails with ErrWrong if a majority contradicts the clock, or if no comparison ends in time.
func (c *Clock) Verified(ctx context.Context) (Reading, error) {
	var timeout <-chan time.Time
	for {
		v := c.verdict.Load()
		r, mono := c.read()
		if v.isOutvoted {
			return Reading{}, fmt.Errorf("%w. %s", ErrWrong, v.problem)
		}
		if v.covers(r.Wall, mono) {
			return r, nil
		}
		if timeout == nil {
			timeout = time.After(verifyTimeout)
		}
		c.doubt()
		select {
		case <-v.replaced:
		case <-timeout:
			return Reading{}, ErrWrong
		case <-ctx.Done():
			return Reading{}, context.Cause(ctx)
		}
	}
}

// doubt asks Watch for a comparison.
func (c *Clock) doubt() {
	select {
	case c.doubts <- struct{}{}:
	default:
	}
}

// IsOutvoted reports whether a majority of the voters contradicts this clock.
func (c *Clock) IsOutvoted() bool { return c.verdict.Load().isOutvoted }

// Problem returns the text of the alarm that the last comparison calls for, or "" if there is none.
func (c *Clock) Problem() string { return c.verdict.Load().problem }

// Raise adopts w if it replaces the clock's watermark. w comes from the log or from the saved watermark. In a
// cluster that has never had a watermark, it is the wall clock.
func (c *Clock) Raise(w store.Watermark) {
	if !w.Replaces(c.Read().Watermark) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance(w)
}

// advance sets a new anchor, whose watermark is at least w. The caller holds mu.
func (c *Clock) advance(w store.Watermark) {
	r, mono := c.read()
	if w.Resets > r.Watermark.Resets {
		// What the clocks showed before a reset must not raise the watermark again.
		c.shown = history{}
	}
	if w.Replaces(r.Watermark) {
		r.Watermark = w
	}
	c.anchor.Store(&anchor{Reading: r, mono: mono, isPaused: c.IsOutvoted()})
}
