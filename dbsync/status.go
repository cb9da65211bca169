package dbsync

import (
	"sync"
	"time"
)

// A State describes what a Follower is doing.
type State string

const (
	// StateStarting means that the follower has just started, and has not entered another state yet.
	StateStarting State = "starting"
	// StateStandby means that another follower is the leader.
	StateStandby State = "standby"
	// StateLeading means that the follower has registered, and writes the tuples.
	StateLeading State = "leading"
	// StateReleased means that the sync has been released. The follower waits until it is resumed.
	StateReleased State = "released"
	// StateFailing means that the follower is retrying after an error.
	StateFailing State = "failing"
)

// A Status describes a Follower at one moment.
type Status struct {
	State State
	// Faults lists the current problems. It is empty on a standby, and after the sync is released. Do not
	// modify its elements.
	Faults []Fault
	// BadRows is the number of rows that cannot be converted to tuples. It is zero on a standby, and after
	// the sync is released.
	BadRows int
	// Lag is the age of the newest database snapshot that is fully reflected in pemba. It is zero on a
	// standby.
	Lag time.Duration

	// Rounds counts the finished rounds. Comparisons counts the rounds that compared all relations in full.
	Rounds, Comparisons uint64
	// Written counts the tuples that were written or deleted.
	Written uint64
	// Drift counts the changes that the triggers missed, and that a periodic full comparison found.
	Drift uint64
	// Errors counts the errors that made the follower start over.
	Errors uint64
}

// A statusBoard makes a follower's status available to other goroutines.
type statusBoard struct {
	// mu guards the other fields.
	mu     sync.Mutex
	status Status
	// All changes committed before currentAt have reached pemba.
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

// enter sets the state, and reports whether it changed.
func (b *statusBoard) enter(state State) (isNew bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	isNew = b.status.State != state
	if b.status.State == StateStandby {
		// After a takeover, start measuring the lag from now. The sync's overall lag is tracked by the
		// cluster.
		b.currentAt = time.Now()
	}
	b.status.State = state
	if state == StateStandby || state == StateReleased {
		b.status.Faults = nil
		b.status.BadRows = 0
	}
	return isNew
}

// setCurrent records that all changes committed before the given time have reached pemba.
func (b *statusBoard) setCurrent(at time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.currentAt = at
}
