package work

import (
	"cmp"
	"slices"
	"time"
)

const (
	// timeSlice is how long a task keeps its slot before the scheduler decides again.
	timeSlice = 10 * time.Millisecond
	// MaxWaiting limits the tasks that wait for a slot.
	MaxWaiting = 256
)

// A slotKind says which slot a task holds.
type slotKind uint8

const (
	noSlot slotKind = iota
	// regularSlot is one of the slots of which there are half as many as processors.
	regularSlot
	// spareSlot is the one further slot. Only an owner that is not heavy and has no other slot gets it,
	// so such an owner does not wait for work of others that cannot pause.
	spareSlot
)

// slots holds the state of the slots, which limit the long work of all owners together. Scheduler.mu
// guards it.
type slots struct {
	// free is the number of unused regular slots. It is zero whenever a task waits.
	free        int
	isSpareUsed bool
	// owners lists the accounts that have a task in forSlot, and waiting counts those tasks.
	owners  []*account
	waiting int
	refused uint64
}

// requestSlot charges t, takes back what it holds, and asks for a slot for its next time slice. t.ready
// is closed when t has a slot or a refusal, which may be at once.
func (s *Scheduler) requestSlot(t *Task, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.chargeLocked(t, now)
	a.endTurn(t)
	isRenewal := t.slot != noSlot
	if isRenewal {
		s.slots.takeBack(t, a)
		a.slotsIgnoredUntil = now + turnsBetweenSlices
	}
	t.ready = make(chan struct{})
	s.slots.enqueue(t, a)
	s.slots.handOut(now)
	if s.slots.waiting > MaxWaiting && !isRenewal {
		s.slots.shed()
	}
	s.handOutTurnsLocked(a, now)
}

// cancelSlot removes t from its queue, because its request has ended. If t was given a slot at the same
// moment, cancelSlot passes the slot on.
func (s *Scheduler) cancelSlot(t *Task) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	a := s.accountLocked(t.owner, now)
	s.slots.remove(t, a)
	s.takeBackLocked(t, a, now)
}

func (s *slots) enqueue(t *Task, a *account) {
	if len(a.forSlot) == 0 {
		s.owners = append(s.owners, a)
	}
	a.forSlot = append(a.forSlot, t)
	s.waiting++
}

// remove takes t out of its queue if it is there.
func (s *slots) remove(t *Task, a *account) {
	i := slices.Index(a.forSlot, t)
	if i < 0 {
		return
	}
	a.forSlot = slices.Delete(a.forSlot, i, i+1)
	s.waiting--
	if len(a.forSlot) == 0 {
		s.owners = slices.DeleteFunc(s.owners, func(other *account) bool { return other == a })
	}
}

// takeBack frees the slot that t holds.
func (s *slots) takeBack(t *Task, a *account) {
	if t.slot == spareSlot {
		s.isSpareUsed = false
	} else {
		s.free++
	}
	t.slot = noSlot
	a.slots--
}

// handOut gives each free slot to the owner that has recently used the least time.
func (s *slots) handOut(now time.Duration) {
	for _, a := range s.owners {
		a.age(now)
	}
	for s.waiting > 0 && s.free > 0 {
		s.free--
		s.give(slices.MinFunc(s.owners, func(a, b *account) int { return cmp.Compare(a.recent, b.recent) }), regularSlot)
	}
	if s.isSpareUsed {
		return
	}
	if i := slices.IndexFunc(s.owners, func(a *account) bool { return !a.isHeavy() && a.slots == 0 }); i >= 0 {
		s.isSpareUsed = true
		s.give(s.owners[i], spareSlot)
	}
}

// give gives a slot to the next task of an owner.
func (s *slots) give(a *account, kind slotKind) {
	t := slices.MinFunc(a.forSlot, compareTasks)
	s.remove(t, a)
	t.slot = kind
	a.slots++
	close(t.ready)
}

// compareTasks orders the tasks of one owner. Urgent tasks come first, and then those that have not had a
// slot. Otherwise older tasks come first. So short tasks do not wait for long ones, and few long ones
// hold memory at the same time.
func compareTasks(a, b *Task) int {
	return cmp.Or(trueFirst(a.caller.IsUrgent, b.caller.IsUrgent), trueFirst(a.sliceEnd == 0, b.sliceEnd == 0), cmp.Compare(a.firstPause, b.firstPause))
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

// shed refuses the newest task of the owner that has the most tasks waiting. It never refuses an urgent
// task.
func (s *slots) shed() {
	a := slices.MaxFunc(s.owners, func(a, b *account) int { return cmp.Compare(len(a.forSlot), len(b.forSlot)) })
	t := slices.MaxFunc(a.forSlot, func(a, b *Task) int {
		return cmp.Or(trueFirst(a.caller.IsUrgent, b.caller.IsUrgent), cmp.Compare(a.firstPause, b.firstPause))
	})
	if t.caller.IsUrgent {
		return
	}
	s.remove(t, a)
	s.refused++
	t.refusal = &OverloadError{Owner: a.owner, Waiting: len(a.forSlot)}
	close(t.ready)
}
