package work

import (
	"cmp"
	"container/list"
	"slices"
	"time"
)

const (
	// timeSlice is how long a task keeps a long slot before it has to compete for one again.
	timeSlice = 10 * time.Millisecond
	// streamTurn is how long a stream may run before it goes to the back of its owner's queue. See Task.EndPart.
	streamTurn = 5 * timeSlice
	// shortBetweenSlices is a brief window after each time slice that lets an owner's short requests run.
	// During the window, the owner's long slots do not count against its slot limit. Otherwise its short
	// requests would have to wait for its long ones to finish.
	shortBetweenSlices = 2 * time.Millisecond
	// maxShortSlot is the time after which a short slot is freed automatically. Otherwise a task that blocks
	// without calling Suspend could stall its owner's other tasks forever.
	maxShortSlot = 100 * time.Millisecond
	// MaxWaiting limits the number of tasks queued for a long slot. Owners divide it according to Share.
	MaxWaiting = 256
)

// A slot allows one task to run. There are two kinds:
//
//   - A long slot is needed by any task that runs for more than a millisecond. All owners compete for long
//     slots.
//   - A short slot is needed by a shorter task, but only if its owner spends a lot of CPU time on short
//     tasks. Each owner has its own short slots.
type slot struct {
	account *account
	isLong  bool
	// isUrgent, isRenewal and queuedAt determine the priority of a request for a long slot. See
	// compareSlots.
	isUrgent, isRenewal bool
	queuedAt            time.Duration
	// granted is closed when the task holds the slot.
	granted chan struct{}

	// Scheduler.mu guards the fields below.
	isHeld bool
	// grantedAt is when a long slot was granted.
	grantedAt time.Duration
	// These fields are used only by short slots. element is the slot's entry in account.shortQueue. expiry
	// frees the slot after maxShortSlot.
	element *list.Element
	expiry  *time.Timer
}

// requestShort queues a request for a short slot. It returns nil if t does not need one.
//
// Two kinds of task go to the front of the queue: a task that is resuming, and a small request whose tenant
// is not known yet. The small request would otherwise be stuck behind large requests that the same caller
// sent for other tenants.
func (s *Scheduler) requestShort(t *Task, now time.Duration) *slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.accounts[t.owner]
	if a == nil {
		return nil
	}
	a.decay(now)
	if !a.hasHeavyShortWork() {
		return nil
	}
	wanted := &slot{account: a, granted: make(chan struct{})}
	if t.ran > 0 || (t.config.HasManyTenants && !t.isServing && !t.isLarge) {
		wanted.element = a.shortQueue.PushFront(wanted)
	} else {
		wanted.element = a.shortQueue.PushBack(wanted)
	}
	s.grantShortLocked(a, now)
	return wanted
}

// requestLong queues a request for a long slot, for t's next time slice. It also charges t's CPU time, and
// frees t's current slot.
//
// It returns a *BudgetError if the owner has too many queued requests. Urgent tasks and tasks that already
// have a long slot are never rejected.
func (s *Scheduler) requestLong(t *Task, now time.Duration) (*slot, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.chargeLocked(t, now)
	// Free t's old slot only after queuing the new request, so that t can compete for it.
	defer s.freeLocked(t.slot, a, now)
	waiting := int64(len(a.longQueue))
	share := Share(OwnerPart, MaxWaiting, int64(s.waiting)-waiting, 0)
	if t.hasLongSlot() {
		a.longIgnoredUntil = now + shortBetweenSlices
	} else if waiting >= share && !t.config.IsUrgent {
		s.rejected++
		return nil, &BudgetError{Budget: "expensive_requests", Owner: a.owner, Held: waiting, Needed: 1, Share: share}
	}
	wanted := &slot{
		account:   a,
		isLong:    true,
		isUrgent:  t.config.IsUrgent,
		isRenewal: t.sliceEnd != 0,
		queuedAt:  max(t.firstPause, t.requeuedAt),
		granted:   make(chan struct{}),
	}
	if waiting == 0 {
		s.waitingOwners = append(s.waitingOwners, a)
	}
	a.longQueue = append(a.longQueue, wanted)
	s.waiting++
	return wanted, nil
}

// free releases a slot, or cancels the request if the slot has not been granted yet. It is safe to call more
// than once.
func (s *Scheduler) free(old *slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.freeLocked(old, old.account, s.now())
}

// freeLocked releases a slot or cancels the request for it, and then grants any free slots to waiting tasks.
// The slot may be nil. The account must belong to the slot's owner.
func (s *Scheduler) freeLocked(old *slot, a *account, now time.Duration) {
	switch {
	case old == nil:
		// There is nothing to release.
	case old.isHeld && old.isLong:
		old.isHeld = false
		a.long--
		s.running--
		if old.isRenewal {
			// New tasks now go first for as long as this task ran. So a stream that frees its slot early does not
			// lose its turn, and a task that overruns its slice does not use up theirs.
			a.renewalDue = now + min(now-old.grantedAt, timeSlice)
		}
	case old.isHeld:
		old.isHeld = false
		old.expiry.Stop()
		a.short--
	case old.isLong:
		s.dequeueLongLocked(old)
	default:
		a.shortQueue.Remove(old.element)
	}
	s.grantLongLocked(now)
	s.grantShortLocked(a, now)
}

// dequeueLongLocked takes a long slot out of its queue if it is there.
func (s *Scheduler) dequeueLongLocked(queued *slot) {
	a := queued.account
	i := slices.Index(a.longQueue, queued)
	if i < 0 {
		return
	}
	a.longQueue = slices.Delete(a.longQueue, i, i+1)
	s.waiting--
	if len(a.longQueue) == 0 {
		s.waitingOwners = slices.DeleteFunc(s.waitingOwners, func(other *account) bool { return other == a })
	}
}

// grantLongLocked grants each free long slot to the waiting owner with the lowest recent CPU usage.
//
// There is one extra slot beyond maxLong, for an owner that is not heavy and holds no long slot. It lets such
// an owner run even if all regular slots are held by tasks that cannot yield.
func (s *Scheduler) grantLongLocked(now time.Duration) {
	if s.running > s.maxLong {
		return
	}
	for _, a := range s.waitingOwners {
		a.decay(now)
	}
	for s.waiting > 0 && s.running <= s.maxLong {
		a := slices.MinFunc(s.waitingOwners, func(a, b *account) int { return cmp.Compare(a.recent, b.recent) })
		if s.running == s.maxLong && (a.isHeavy() || a.long > 0) {
			return
		}
		next := slices.MinFunc(a.longQueue, func(x, y *slot) int { return compareSlots(x, y, now >= a.renewalDue) })
		next.grantedAt = now
		if next.isRenewal {
			a.renewalDue = now + 2*timeSlice
		}
		s.dequeueLongLocked(next)
		a.long++
		s.running++
		next.grant()
	}
}

// grantShortLocked grants short slots to an owner's waiting tasks, up to maxPerOwner. The owner's long slots
// normally count toward this limit too.
func (s *Scheduler) grantShortLocked(a *account, now time.Duration) {
	limit := s.maxPerOwner
	if a.hasHeavyShortWork() && now >= a.longIgnoredUntil {
		limit -= a.long
	}
	for a.shortQueue.Len() > 0 && a.short < limit {
		next := a.shortQueue.Remove(a.shortQueue.Front()).(*slot) // the list holds only slots
		a.short++
		next.expiry = time.AfterFunc(maxShortSlot, func() { s.free(next) })
		next.grant()
	}
}

func (s *slot) grant() {
	s.isHeld = true
	close(s.granted)
}

// compareSlots orders one owner's requests for long slots. Urgent tasks come first. Next come tasks that have
// not had a slot yet, so that quick tasks do not wait for slow ones. But a steady stream of quick tasks must not
// starve the slow ones, so once every two time slices a renewal is due, and tasks that have had a slot come
// next instead. Ties go to the older task, so that few unfinished tasks hold memory at once. A stream's age
// counts from the end of its last turn.
func compareSlots(a, b *slot, isRenewalDue bool) int {
	return cmp.Or(
		trueFirst(a.isUrgent, b.isUrgent),
		trueFirst(a.isRenewal == isRenewalDue, b.isRenewal == isRenewalDue),
		cmp.Compare(a.queuedAt, b.queuedAt),
	)
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
