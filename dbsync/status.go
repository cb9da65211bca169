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
	// Hold says why the follower holds back grants. It is zero on a standby, and after a release.
	Hold Hold
	// BadRows counts the rows that cannot be tuples. It is zero on a standby, and after a release.
	BadRows int
	// Lag is the time since the follower last knew that pemba had all committed changes. It is zero on a standby.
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
	// failedAt is when the follower last entered StateFailing.
	failedAt time.Time
}

// failureMemory is how long after a failure a standby still doubts that the other follower does better.
const failureMemory = 5 * time.Minute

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
	b.status.State = state
	if state == StateStandby || state == StateReleased {
		b.status.Hold, b.status.BadRows = 0, 0
	}
	if state == StateFailing {
		b.failedAt = time.Now()
	}
	// The leader reports the lag, and the lag of a successor begins at its takeover. But followers that fail in
	// turn must keep counting, or no alert would fire.
	if state == StateStandby && time.Since(b.failedAt) > failureMemory {
		b.currentAt = time.Now()
	}
	return isNew
}

// setCurrent records that pemba has all changes that were committed before a time.
func (b *statusBoard) setCurrent(at time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.currentAt = at
}
