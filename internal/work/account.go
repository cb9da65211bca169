package work

import (
	"container/list"
	"math"
	"time"
)

const (
	// usageWindow is the time after which a charge counts 1/e as much as at first.
	usageWindow = 250 * time.Millisecond
	// heavyUsage is the recent usage from which an owner counts as heavy. An owner reaches it by using a
	// tenth of a processor steadily, or this much time at once.
	heavyUsage = usageWindow / 10
	// maxHeavyTime is how long the usage of an owner can stay above heavyUsage after its last charge.
	maxHeavyTime = 8 * usageWindow
)

// An account holds what an owner has used, what it holds and what it waits for. Scheduler.mu guards it.
type account struct {
	owner Owner
	// total is all time that has been charged.
	total time.Duration
	// recent is the charged time, with older charges counting less. recentShort is the part of it that
	// was used without a slot. Both are valid at the time updated.
	recent, recentShort float64
	updated             time.Duration
	// lastCharge is the time of the latest charge.
	lastCharge time.Duration

	// slots is the number of slots that the owner holds, and forSlot lists its tasks that wait for one.
	slots   int
	forSlot []*Task

	// turns is the number of turns that the owner holds, and forTurn lists the *Task values that wait
	// for one.
	turns   int
	forTurn list.List
	// round is incremented when the turns expire. A turn of an earlier round is not counted in turns.
	round uint32
	// lastTurn is when the latest turn was given.
	lastTurn time.Duration
	// slotsIgnoredUntil is the end of a short period in which the owner's slots do not count as turns.
	slotsIgnoredUntil time.Duration
	// hasTimer reports that a timer will look for expired turns.
	hasTimer bool
}

// age brings the recent usage up to date.
func (a *account) age(now time.Duration) {
	if now <= a.updated {
		return
	}
	factor := math.Exp(float64(a.updated-now) / float64(usageWindow))
	a.recent *= factor
	a.recentShort *= factor
	a.updated = now
}

// lifetime returns how long the account is kept after its last charge.
func (a *account) lifetime() time.Duration {
	if a.total < negligibleTime {
		return sweepInterval
	}
	return accountLifetime
}

// isHeavy reports whether the owner has recently used much time.
func (a *account) isHeavy() bool { return a.recent >= float64(heavyUsage) }

// needsTurns reports whether the owner has recently used much time without a slot.
func (a *account) needsTurns() bool { return a.recentShort >= float64(heavyUsage) }

// isIdle reports whether no task refers to the account.
func (a *account) isIdle() bool { return a.slots+len(a.forSlot)+a.turns+a.forTurn.Len() == 0 }
