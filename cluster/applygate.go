package cluster

import (
	"sync"
	"sync/atomic"
)

// An applyGate stands between Raft and the store. While it is closed, the state machine ignores what Raft
// delivers. Nothing is lost, because the node then takes no snapshots, so the entries stay in its log.
// The zero value is an open gate.
type applyGate struct {
	// mu is held during each call of the state machine, and guards isClosed.
	mu       sync.Mutex
	isClosed bool
	// delivered is the last log index that Raft has passed to the state machine, in an entry or in a
	// snapshot. It changes only while mu is held.
	delivered atomic.Uint64
}

// close closes the gate and calls then, while no call of the state machine is in progress.
func (g *applyGate) close(then func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isClosed = true
	then()
}

// open calls catchUp while nothing is delivered, and opens the gate unless that fails. catchUp must bring
// the store up to the index delivered.
func (g *applyGate) open(catchUp func(delivered uint64) error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := catchUp(g.delivered.Load()); err != nil {
		return err
	}
	g.isClosed = false
	return nil
}
