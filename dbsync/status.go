package dbsync

import (
	"sync"
	"time"
)

// A State says what a Follower is doing.
type State string

const (
	// StateStarting means that the follower has neither led, waited nor failed yet.
	StateStarting State = "starting"
	// StateStandby means that another follower leads.
	StateStandby State = "standby"
	// StateLeading means that the follower has registered, and writes the tuples.
	StateLeading State = "leading"
	// StateReleased means that the sync has been released. The follower waits until it is resumed.
	StateReleased State = "released"
	// StateFailing means that the follower is trying again after an error.
	StateFailing State = "failing"
)

// A Status describes a Follower at one moment.
type Status struct {
	State State
	// Faults says what is wrong. It is empty on a standby, and after a release. Do not change its elements.
	Faults []Fault
	// BadRows counts the rows that cannot be tuples. It is zero on a standby, and after a release.
	BadRows int
	// Lag is the time since the snapshot of the last round that left pemba with all changes. It is zero on a standby.
	Lag time.Duration

	// Rounds counts the finished rounds, and Comparisons those that compared everything.
	Rounds, Comparisons uint64
	// Written counts the tuples that were written or deleted.
	Written uint64
	// Drift counts the differences without a mark that the periodic comparisons have found.
	Drift uint64
	// Errors counts how often the follower had to start again.
	Errors uint64
}

// A statusBoard passes the status of a follower to other goroutines.
type statusBoard struct {
	// mu guards the other fields.
	mu     sync.Mutex
	status Status
	// currentAt is the time up to which pemba has all committed changes.
	currentAt time.Time
}

func (b *statusBoard) read() Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.status
	if s.State != StateStandby {
		s.Lag = time.Since(b.currentAt)
	}
	return s
}

func (b *statusBoard) update(change func(*Status)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change(&b.status)
}

// enter sets the state, and reports whether it is another one than before.
func (b *statusBoard) enter(state State) (isNew bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	isNew = b.status.State != state
	if b.status.State == StateStandby {
		// The lag of a successor begins at its takeover. The nodes know the age of the sync as a whole.
		b.currentAt = time.Now()
	}
	b.status.State = state
	if state == StateStandby || state == StateReleased {
		b.status.Faults, b.status.BadRows = nil, 0
	}
	return isNew
}

// setCurrent records that pemba has all changes that were committed before a time.
func (b *statusBoard) setCurrent(at time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.currentAt = at
}
