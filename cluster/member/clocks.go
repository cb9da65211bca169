package member

import (
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

const (
	// MaxSlew is the largest difference that the cluster's time makes up gradually. A larger one is a jump.
	MaxSlew = 2 * time.Second
	// SlewRate limits how fast a node makes up a small difference: by one part in 1,000.
	SlewRate = 1000
	// ClockAlarmDelay is how long after its start a node raises no alarm about the time, because NTP often
	// sets the clock only a moment after a machine has started.
	ClockAlarmDelay = 5 * time.Second
)

// Clocks compares the wall clocks that the cluster's time follows with a node's copy of that time. They are
// the clocks of the voters, or the one clock of a database. See cluster/TIME.md.
type Clocks struct {
	// Offsets holds how far each clock that answered is ahead, in ascending order.
	Offsets []time.Duration
	// Quorum is the size of a majority of all clocks.
	Quorum int
}

// HasQuorum reports whether a majority has answered. The other methods require that.
func (c *Clocks) HasQuorum() bool { return len(c.Offsets) >= c.Quorum }

// atLeast returns the highest offset that a majority reaches.
func (c *Clocks) atLeast() time.Duration { return c.Offsets[len(c.Offsets)-c.Quorum] }

// AtMost returns the lowest offset that a majority does not exceed.
func (c *Clocks) AtMost() time.Duration { return c.Offsets[c.Quorum-1] }

// Offset returns how far a majority is ahead, or behind if it is negative. It is 0 if neither is the case.
func (c *Clocks) Offset() time.Duration { return min(max(0, c.atLeast()), c.AtMost()) }

// returnedFrom returns the total size of the newest jumps from which the clocks of a majority have
// returned, or 0 if they agree with no time before a jump.
func (c *Clocks) returnedFrom(jumps []store.Jump) (best time.Duration) {
	var total time.Duration
	for _, j := range slices.Backward(jumps) {
		if j.NeedsOperator {
			break
		}
		total += j.By
		agreeing := 0
		for _, offset := range c.Offsets {
			if (offset + total).Abs() <= min(store.ClockTolerance, total/2) {
				agreeing++
			}
		}
		if agreeing >= c.Quorum && (c.Offset()+total).Abs() < (c.Offset()+best).Abs() {
			best = total
		}
	}
	return best
}

// NextChange returns the change that the clocks of a majority call for at the time now, if any.
func (c *Clocks) NextChange(record store.Clock, now int64) (change store.TimeChange, isDue bool) {
	// Ahead keeps jumps pending, but must not extend the time in which they are taken back automatically.
	recent := store.Clock{Jumps: record.Jumps}
	returned := c.returnedFrom(recent.Pending(now))
	offset := c.Offset()
	change.Version = record.Version
	switch {
	case offset > MaxSlew:
		change.Kind, change.By = store.TimeJump, offset
	case returned > 0 && !faulty.TimeStaysAhead:
		change.Kind, change.By = store.TimeCorrect, returned
	case offset < -store.ClockTolerance && (offset+record.Ahead).Abs() > store.ClockTolerance:
		change.Kind, change.By = store.TimeAhead, -offset
	case record.Ahead > 0 && c.atLeast() >= -store.ClockTolerance/2:
		change.Kind = store.TimeAhead
	default:
		return store.TimeChange{}, false
	}
	return change, true
}

// UpdateTime raises or clears the alarms about the time. ahead is store.Clock.Ahead, and offset is how far the
// node's wall clock is ahead of the cluster's time. clocks names the clocks that the time follows.
func (a *Alarms) UpdateTime(ahead, offset time.Duration, clocks string) {
	if ahead > 0 {
		a.Raise(AlarmTimeAhead, fmt.Sprintf("The cluster's time is %v ahead of %s. "+
			`If the time is wrong, tuples and credentials expire too early: run "pemba cluster reset-time". Otherwise correct %[2]s.`,
			ahead.Round(time.Second), clocks))
	} else {
		a.Clear(AlarmTimeAhead)
	}

	// A clock that agrees with the majority is not reported, even if the cluster's time does not.
	if offset.Abs() <= store.ClockTolerance || (offset+ahead).Abs() <= 2*store.ClockTolerance && ahead > 0 {
		a.Clear(AlarmClockWrong)
		return
	}
	direction := "ahead of"
	if offset < 0 {
		direction = "behind"
	}
	a.Raise(AlarmClockWrong, fmt.Sprintf("The node's clock is %v %s the cluster's time. Repair the machine's time synchronization (NTP).",
		offset.Abs().Round(time.Second), direction))
}
