package work

import (
	"container/list"
	"time"
)

// Requests that are too short for a slot can still take all processors if there are enough of them. So
// while other owners are being served, a task of an owner with much short work needs a turn before it
// runs. Each owner has its own turns, and its slots count as turns.
const (
	// maxTurnTime is how long an owner's tasks wait without any of them getting a turn. Then the turns
	// expire, so a task that blocks without Suspend cannot stop the others for good.
	maxTurnTime = 100 * time.Millisecond
	// turnsBetweenSlices is how long an owner's slots do not count as turns after each time slice. So an
	// owner's short requests do not wait for the end of its long ones.
	turnsBetweenSlices = 2 * time.Millisecond
	// activityWindow is how long an owner counts as being served after a request.
	activityWindow = 10 * time.Second
	// activityPrecision is how old the times of an activity may be before they are updated.
	activityPrecision = time.Second
)

// An activity says who has been served recently. It is immutable.
type activity struct {
	// owner was served at the time at, through a credential that belongs to caller.
	owner, caller Owner
	at            time.Duration
	// otherAt is when an owner other than owner was served.
	otherAt time.Duration
}

// noteServed records that a task is about to use the data of its owner.
func (s *Scheduler) noteServed(t *Task, now time.Duration) {
	last := s.served.Load()
	isOther := last.owner != t.owner
	if now-last.at < activityPrecision && (!isOther || now-last.otherAt < activityPrecision) {
		return
	}
	next := &activity{owner: t.owner, caller: t.caller.Owner, at: now, otherAt: last.otherAt}
	if isOther {
		next.otherAt = last.at
	}
	s.served.Store(next)
}

// mayNeedTurn reports whether some owner needs turns, and an owner other than this one is being served.
// It takes no lock.
func (s *Scheduler) mayNeedTurn(owner Owner, now time.Duration) bool {
	if now > time.Duration(s.turnsNeededUntil.Load()) {
		return false
	}
	last := s.served.Load()
	return now-last.otherAt < activityWindow || now-last.at < activityWindow && last.owner != owner && last.caller != owner
}

// requestTurn returns nil if t may run now. Otherwise it queues t and returns its place in the queue, and
// t.ready is closed when t has a turn. A task that has already run goes to the front.
func (s *Scheduler) requestTurn(t *Task, now time.Duration) *list.Element {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.accounts[t.owner]
	if a == nil {
		return nil
	}
	a.age(now)
	if !a.needsTurns() {
		return nil
	}
	if a.forTurn.Len() == 0 && s.hasFreeTurnLocked(a, now) {
		a.beginTurn(t, now)
		return nil
	}
	s.delayed++
	t.ready = make(chan struct{})
	s.watchTurnsLocked(a, now)
	if t.ran > 0 {
		return a.forTurn.PushFront(t)
	}
	return a.forTurn.PushBack(t)
}

// cancelTurn removes t from its place in the queue, because its request has ended. If t was given a turn
// at the same moment, cancelTurn passes the turn on.
func (s *Scheduler) cancelTurn(t *Task, place *list.Element) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	a := s.accountLocked(t.owner, now)
	a.forTurn.Remove(place)
	s.takeBackLocked(t, a, now)
}

func (s *Scheduler) hasFreeTurnLocked(a *account, now time.Duration) bool {
	used := a.turns
	if a.needsTurns() && now >= a.slotsIgnoredUntil {
		used += a.slots
	}
	return used < s.maxTurns
}

// handOutTurnsLocked gives the free turns of an owner to its tasks that wait.
func (s *Scheduler) handOutTurnsLocked(a *account, now time.Duration) {
	for a.forTurn.Len() > 0 && s.hasFreeTurnLocked(a, now) {
		t := a.forTurn.Remove(a.forTurn.Front()).(*Task) // the list holds only tasks
		a.beginTurn(t, now)
		close(t.ready)
	}
}

// watchTurnsLocked makes sure that a timer lets the turns of an owner expire for as long as its tasks wait.
func (s *Scheduler) watchTurnsLocked(a *account, now time.Duration) {
	if a.hasTimer {
		return
	}
	a.hasTimer = true
	if now-a.lastTurn > maxTurnTime {
		a.lastTurn = now
	}
	time.AfterFunc(a.lastTurn+maxTurnTime-now, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		a.hasTimer = false
		now := s.now()
		if a.forTurn.Len() > 0 && now-a.lastTurn >= maxTurnTime {
			a.round++
			a.turns = 0
			a.slotsIgnoredUntil = now + turnsBetweenSlices
			s.handOutTurnsLocked(a, now)
		}
		if a.forTurn.Len() > 0 {
			s.watchTurnsLocked(a, now)
		}
	})
}

func (a *account) beginTurn(t *Task, now time.Duration) {
	t.turnOf = a
	t.turnRound = a.round
	a.turns++
	a.lastTurn = now
}

// endTurn takes back the turn of t, if it has one.
func (a *account) endTurn(t *Task) {
	if t.turnOf == a && t.turnRound == a.round {
		a.turns--
	}
	t.turnOf = nil
}
