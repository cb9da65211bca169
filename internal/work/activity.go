package work

import "time"

const (
	// activityWindow is how long an owner counts as active after a request.
	activityWindow = 10 * time.Second
	// activityPrecision is how far an activity's timestamps may lag. Tolerating some lag saves most requests
	// from updating them.
	activityPrecision = time.Second
)

// An activity records which owners were served recently, so that the scheduler can tell whether an owner has
// the node to itself. It is immutable.
type activity struct {
	// These fields describe the most recent request: the owner that it was charged to, the owner of its
	// credential, and its time.
	owner, caller Owner
	at            time.Duration
	// otherAt is the last time that a different owner was served.
	otherAt time.Duration
}

// noteServed records that t's owner is active. It is called just before t uses the owner's data.
func (s *Scheduler) noteServed(t *Task, now time.Duration) {
	last := s.served.Load()
	isOther := last.owner != t.owner
	if now-last.at < activityPrecision && (!isOther || now-last.otherAt < activityPrecision) {
		return
	}
	next := &activity{owner: t.owner, caller: t.config.Owner, at: now, otherAt: last.otherAt}
	if isOther {
		next.otherAt = last.at
	}
	s.served.Store(next)
}

// mayNeedShortSlot reports whether the owner's short tasks may have to be throttled. It takes no lock.
// Throttling applies only if both of these are true:
//
//   - Some owner has recently used a lot of CPU time in short tasks.
//   - The node is also serving other owners.
func (s *Scheduler) mayNeedShortSlot(owner Owner, now time.Duration) bool {
	if now > time.Duration(s.heavyShortWorkUntil.Load()) {
		return false
	}
	last := s.served.Load()
	return now-last.otherAt < activityWindow || (now-last.at < activityWindow && last.owner != owner && last.caller != owner)
}
