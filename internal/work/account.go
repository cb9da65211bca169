package work

import (
	"container/list"
	"math"
	"time"
)

const (
	// usageWindow is the time constant for the exponential decay of an owner's recent CPU usage. After this
	// time, a charge has 1/e of its original weight.
	usageWindow = 250 * time.Millisecond
	// heavyUsage is the threshold of recent CPU usage above which an owner counts as heavy. It corresponds to
	// steady use of a tenth of a CPU, or to a single burst of this length.
	heavyUsage = usageWindow / 10
	// maxHeavyTime is the longest that an owner can still count as heavy after it stops using the CPU.
	maxHeavyTime = 8 * usageWindow
)

// An account tracks one owner's CPU usage, and the slots that its tasks hold and wait for. It is guarded by
// Scheduler.mu.
type account struct {
	owner Owner
	// total is the total CPU time charged to the owner.
	total time.Duration
	// recent is the owner's CPU usage in nanoseconds, decayed exponentially. recentShort is similar, but
	// counts only work done without a long slot. The updated field is when the decay was last applied.
	recent, recentShort float64
	updated             time.Duration
	// lastCharge is the time of the latest charge.
	lastCharge time.Duration

	// These fields count the short and long slots that the owner holds.
	short, long int
	// shortQueue holds the owner's pending requests for short slots, as *slot values. longQueue holds its
	// pending requests for long slots.
	shortQueue list.List
	longQueue  []*slot
	// The owner's long slots normally reduce how many short slots it can get. That rule is suspended until
	// longIgnoredUntil.
	longIgnoredUntil time.Duration
	// renewalDue is when the owner's tasks that have already had a long slot get their next turn. See
	// compareSlots.
	renewalDue time.Duration
}

// decay applies the exponential decay to the recent usage, up to now.
func (a *account) decay(now time.Duration) {
	if now <= a.updated {
		return
	}
	factor := math.Exp(float64(a.updated-now) / float64(usageWindow))
	a.recent *= factor
	a.recentShort *= factor
	a.updated = now
}

// isHeavy reports whether the owner has recently used a lot of CPU time.
func (a *account) isHeavy() bool { return a.recent >= float64(heavyUsage) }

// hasHeavyShortWork is like isHeavy, but counts only work done without a long slot.
func (a *account) hasHeavyShortWork() bool { return a.recentShort >= float64(heavyUsage) }

// isIdle reports whether the owner neither holds nor waits for a slot.
func (a *account) isIdle() bool { return a.short+a.long+a.shortQueue.Len()+len(a.longQueue) == 0 }
