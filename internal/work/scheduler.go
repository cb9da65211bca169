package work

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// accountLifetime is how long an account is kept after its last charge.
	accountLifetime = 5 * time.Minute
	// An account whose total is below negligibleTime is kept only for sweepInterval. A node may briefly work for
	// each of very many tenants.
	negligibleTime = 10 * time.Millisecond
	sweepInterval  = 30 * time.Second
	// minListedTime is the total from which Load lists an owner.
	minListedTime = time.Second
)

// A Scheduler divides the processors of a node among owners. Long work needs a slot (slots.go), and
// the short work of an owner that has very much of it needs a turn (turns.go). A Scheduler is safe for
// concurrent use.
type Scheduler struct {
	// Memory divides the memory for large questions. By default it has no limit.
	Memory Memory

	// start is the zero of the scheduler's clock.
	start time.Time
	// maxTurns limits the turns of one owner.
	maxTurns int

	// turnsNeededUntil is a time after which no owner needs turns. It lets most requests skip mu.
	turnsNeededUntil atomic.Int64
	// served says who has been served recently. It is never nil.
	served atomic.Pointer[activity]

	// mu guards the fields below, all accounts, and the grants of tasks that wait.
	mu       sync.Mutex
	accounts map[Owner]*account
	// lastSweep is when old accounts were last removed.
	lastSweep time.Duration
	slots     slots
	charged   time.Duration
	delayed   uint64
}

// NewScheduler returns a scheduler for a number of processors.
func NewScheduler(processors int) *Scheduler {
	s := &Scheduler{
		Memory: Memory{Total: func() int64 { return math.MaxInt64 }, Reclaim: func(Owner) {}, leases: map[Owner][]*Lease{}},
		// The clock starts in the past, so that the time zero means "long ago".
		start:    time.Now().Add(-time.Hour),
		maxTurns: max(processors*3/4, 1),
		accounts: map[Owner]*account{},
		slots:    slots{free: max(processors/2, 1)},
	}
	s.served.Store(&activity{})
	return s
}

func (s *Scheduler) now() time.Duration { return time.Since(s.start) }

// accountLocked returns the up-to-date account of an owner, and creates it if necessary.
func (s *Scheduler) accountLocked(owner Owner, now time.Duration) *account {
	if now-s.lastSweep > sweepInterval {
		s.lastSweep = now
		maps.DeleteFunc(s.accounts, func(_ Owner, a *account) bool { return a.isIdle() && now-a.lastCharge > a.lifetime() })
	}
	a := s.accounts[owner]
	if a == nil {
		a = &account{owner: owner}
		s.accounts[owner] = a
	}
	a.age(now)
	return a
}

// chargeLocked charges the uncharged time of t to its owner, and returns the owner's account.
func (s *Scheduler) chargeLocked(t *Task, now time.Duration) *account {
	a := s.accountLocked(t.owner, now)
	s.charged += t.uncharged
	a.total += t.uncharged
	a.lastCharge = now
	a.recent += float64(t.uncharged)
	if t.slot == noSlot {
		a.recentShort += float64(t.uncharged)
	}
	t.uncharged = 0
	// The margin avoids most writes to a variable that every request reads.
	if a.needsTurns() && time.Duration(s.turnsNeededUntil.Load()) < now+maxHeavyTime {
		s.turnsNeededUntil.Store(int64(now + 2*maxHeavyTime))
	}
	return a
}

// settle charges the time of t, and takes back its slot and its turn.
func (s *Scheduler) settle(t *Task, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.takeBackLocked(t, s.chargeLocked(t, now), now)
}

// takeBackLocked passes the slot and the turn of t, whose account is a, to tasks that wait.
func (s *Scheduler) takeBackLocked(t *Task, a *account, now time.Duration) {
	a.endTurn(t)
	if t.slot != noSlot {
		s.slots.takeBack(t, a)
		s.slots.handOut(now)
	}
	s.handOutTurnsLocked(a, now)
}

// Load says how busy the processors are, and with whose work.
type Load struct {
	// Running is the number of tasks that hold a slot, and Waiting the number of those that wait for one.
	Running, Waiting int
	// Refused counts the tasks that were refused with an OverloadError.
	Refused uint64
	// Delayed counts how often a task had to wait for a turn.
	Delayed uint64
	// Charged is the time that has been charged to all owners together.
	Charged time.Duration
	// ChargedTo has the time of each owner that has used at least a second. An owner starts at zero again
	// after some minutes without work, or sooner if it has used very little.
	ChargedTo map[Owner]time.Duration
}

// Load returns how busy the processors are.
func (s *Scheduler) Load() Load {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := Load{Waiting: s.slots.waiting, Refused: s.slots.refused, Delayed: s.delayed, Charged: s.charged, ChargedTo: map[Owner]time.Duration{}}
	for owner, a := range s.accounts {
		l.Running += a.slots
		if a.total >= minListedTime {
			l.ChargedTo[owner] = a.total
		}
	}
	return l
}
