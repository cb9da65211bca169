package clock

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/store"
)

const (
	// maxAhead is how far the watermark may be ahead of the wall clock without an alarm.
	maxAhead = time.Minute
	// maxComparisonTime is how long a comparison may take before its readings are discarded as stale, for
	// example because the process was suspended.
	maxComparisonTime = 3 * time.Second
)

// A Comparison collects the readings of the voters' clocks. It is safe for concurrent use.
type Comparison struct {
	clock *Clock
	// wall and mono are the local clocks at the start of the comparison.
	wall, mono int64

	mu sync.Mutex
	// readings holds the voters' readings, adjusted to the start of the comparison. Guarded by mu.
	readings []Reading
}

// Compare begins a comparison. Comparisons of one clock must not overlap.
func (c *Clock) Compare() *Comparison {
	wall, mono := c.source()
	return &Comparison{clock: c, wall: wall, mono: mono}
}

// Add records the reading of one voter. Call it as soon as the reading arrives. If the local node is a voter,
// add its own reading, too.
func (comparison *Comparison) Add(r Reading) {
	r = comparison.datedBack(r)
	comparison.mu.Lock()
	defer comparison.mu.Unlock()
	comparison.readings = append(comparison.readings, r)
}

// datedBack adjusts a reading that has just arrived to the start of the comparison, by subtracting the
// elapsed time. Network delay can only make the result earlier, so it cannot push a watermark too far ahead.
func (comparison *Comparison) datedBack(r Reading) Reading {
	_, mono := comparison.clock.source()
	elapsed := max(mono-comparison.mono, 0)
	r.Wall -= elapsed
	r.Watermark.Time = max(r.Watermark.Time-elapsed, 0)
	return r
}

// HasMajority reports whether a majority has responded, given the total number of voters.
func (comparison *Comparison) HasMajority(voters int) bool {
	comparison.mu.Lock()
	defer comparison.mu.Unlock()
	return len(comparison.readings) > voters/2
}

// End completes the comparison: it decides whether the local clock is trusted, and advances its watermark.
// The argument is the total number of voters, including those that did not respond.
//
// If the comparison took too long or the wall clock stepped during it, End requests another comparison and
// returns false.
func (comparison *Comparison) End(voters int) bool {
	clock := comparison.clock
	clock.mu.Lock()
	defer clock.mu.Unlock()
	comparison.mu.Lock()
	defer comparison.mu.Unlock()

	old := clock.verdict.Load()
	next := &verdict{isFinal: true, skew: comparison.wall - comparison.mono, replaced: make(chan struct{})}
	if wall, mono := clock.source(); !next.covers(wall, mono) || time.Duration(mono-comparison.mono) > maxComparisonTime {
		clock.requestComparison()
		return false
	}

	quorum := voters/2 + 1
	if len(comparison.readings) >= quorum {
		next.majority = comparison.followMajority(quorum)
	} else {
		clock.shown.pause()
		if !clock.anchor.Load().hasGap(comparison.mono) {
			next.majority = old.majority
		}
	}

	own := comparison.datedBack(clock.Read())
	agreeing := slices.IndexFunc(comparison.readings, func(r Reading) bool { return comparison.countAgreeing(r) >= quorum })
	switch {
	case comparison.countAgreeing(own) >= quorum:
		next.problem = describeAhead(own)
	case agreeing >= 0:
		next.isOutvoted = true
		next.problem = describeOutvoted(own, comparison.readings[agreeing])
	case old.isOutvoted:
		// Stay outvoted until a majority agrees with this clock. Losing a voter that disagreed does not make
		// the clock right.
		next.isOutvoted = true
		next.problem = old.problem
	case len(comparison.readings) >= quorum:
		next.problem = fmt.Sprintf("No majority of the voters' clocks agrees within %v, so things expire at different times on different nodes. "+
			"Repair the time synchronization (NTP) of all machines.", Tolerance)
	default:
		next.problem = describeAhead(own)
	}
	clock.verdict.Store(next)

	// Set a new anchor to pause or resume the watermark.
	clock.advance(store.Watermark{})
	a := *clock.anchor.Load()
	a.seenAt = max(a.seenAt, comparison.mono)
	clock.anchor.Store(&a)
	close(old.replaced)
	return true
}

// followMajority raises the watermark based on the readings of a majority, and returns the time that the
// majority has reached. It adopts the majority's watermark, which lets a node catch up after its own
// downtime. It also adopts a wall clock time that a majority has confirmed for CatchUpDelay. The caller must
// hold comparison.mu and comparison.clock.mu.
func (comparison *Comparison) followMajority(quorum int) *majority {
	c := comparison.clock
	switch a := c.anchor.Load(); {
	case a.hasGap(comparison.mono) && quorum == 1:
		// A sole voter cannot tell a suspension from a clock jump, so the watermark catches up only after
		// CatchUpDelay.
		c.shown = history{}
	case a.hasGap(comparison.mono):
		// Advance the watermark across the gap, but not beyond the time that a majority confirms.
		w := a.watermarkAt(comparison.mono)
		w.Time = min(w.Time, comparison.reachedBy(quorum, Reading.Time))
		c.advance(w)
	}

	slices.SortFunc(comparison.readings, func(a, b Reading) int {
		if a.Watermark.Replaces(b.Watermark) {
			return -1
		}
		if b.Watermark.Replaces(a.Watermark) {
			return 1
		}
		return 0
	})
	c.advance(comparison.readings[quorum-1].Watermark)

	wall := comparison.reachedBy(quorum, func(r Reading) int64 { return r.Wall })
	if reached, ok := c.shown.add(wall, comparison.mono); ok {
		c.advance(store.Watermark{Resets: c.Read().Watermark.Resets, Time: reached})
	}
	return &majority{Reading: Reading{Wall: wall, Watermark: comparison.readings[quorum-1].Watermark}, mono: comparison.mono, isAlone: quorum == 1}
}

// reachedBy returns the latest time that a quorum of the readings has reached. It uses timeOf to extract the
// time from each reading.
func (comparison *Comparison) reachedBy(quorum int, timeOf func(Reading) int64) int64 {
	times := make([]int64, len(comparison.readings))
	for i, r := range comparison.readings {
		times[i] = timeOf(r)
	}
	slices.Sort(times)
	return times[len(times)-quorum]
}

// countAgreeing returns the number of voters that agree with r. Both Reading.Wall and Reading.Time must be
// within Tolerance.
func (comparison *Comparison) countAgreeing(r Reading) int {
	count := 0
	for _, other := range comparison.readings {
		// While a reset is propagating, the watermarks are not comparable, so compare only the wall clocks.
		isResetting := r.Watermark.Resets != other.Watermark.Resets
		if isNear(r.Wall, other.Wall) && (isResetting || isNear(r.Time(), other.Time())) {
			count++
		}
	}
	return count
}

func isNear(a, b int64) bool { return time.Duration(a-b).Abs() <= Tolerance }

// describeAhead returns the text of the alarm for a watermark that is far ahead of the wall clock, or "".
func describeAhead(r Reading) string {
	if r.Ahead() <= maxAhead {
		return ""
	}
	return fmt.Sprintf("The clock is %v behind the watermark, a time that the cluster has already reached. Check the clocks first. "+
		`If they are right, tuples and credentials expire too early: run "pemba cluster reset-time".`, r.Ahead().Round(time.Second))
}

// describeOutvoted returns the text of the alarm for a clock that differs from the majority's.
func describeOutvoted(own, majority Reading) string {
	const consequence = "so the node does not answer."
	if isNear(own.Wall, majority.Wall) {
		difference := time.Duration(own.Time() - majority.Time()).Abs().Round(time.Second)
		return fmt.Sprintf("The node's watermark differs by %v from that of most voters, %s Wait for twice that time, or replace the node.", difference, consequence)
	}
	direction := "ahead of"
	if own.Wall < majority.Wall {
		direction = "behind"
	}
	return fmt.Sprintf("The node's clock is %v %s the clocks of most voters, %s Repair the machine's time synchronization (NTP).",
		time.Duration(own.Wall-majority.Wall).Abs().Round(time.Second), direction, consequence)
}
