package follower

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/pemba-authz/pemba/internal/numfmt"
)

// ErrTooLarge indicates that a replica does not fit in its Memory limit. A Follower's error may wrap it.
var ErrTooLarge = errors.New("the copy does not fit into memory")

// A Memory limits the total size of the replicas that share it. It is safe for concurrent use. A nil *Memory
// has no limit.
type Memory struct {
	// Limit is the maximum total size, in bytes.
	Limit int64
	// Fix is appended to ErrTooLarge errors, and tells the user how to get more memory.
	Fix string

	// mu guards the fields below.
	mu           sync.Mutex
	reservations map[*Follower]int64
	// used is the sum of the reservations, and at most Limit.
	used int64
}

// reserve changes the memory reservation of f to size() bytes. It returns the number of bytes available to f,
// or 0 if there is no limit. The replica argument belongs to f, and is nil while it is still loading.
//
// If there is not enough memory, reserve drops the history of one replica at a time, and calls the size
// function again after each. It fails if that does not free enough. It never evicts another replica.
func (m *Memory) reserve(f *Follower, own *Replica, size func() int64) (available int64, err error) {
	if m == nil {
		return 0, nil
	}
	available, err = m.resize(f, size())
	if err == nil || (own == nil && size() > m.Limit) {
		return available, err
	}
	for _, c := range m.replicasByHistory(own) {
		m.dropHistory(c)
		if available, err = m.resize(f, size()); err == nil {
			break
		}
	}
	return available, err
}

func (m *Memory) resize(f *Follower, size int64) (available int64, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	available = m.Limit - m.used + m.reservations[f]
	if size > available {
		return available, fmt.Errorf("%w: it needs about %s, but only %s is available; %s", ErrTooLarge, numfmt.Bytes(size), numfmt.Bytes(available), m.Fix)
	}
	m.setLocked(f, size)
	return available, nil
}

func (m *Memory) setLocked(f *Follower, size int64) {
	if m.reservations == nil {
		m.reservations = map[*Follower]int64{}
	}
	m.used += size - m.reservations[f]
	m.reservations[f] = size
}

// release frees the reservation of f.
func (m *Memory) release(f *Follower) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used -= m.reservations[f]
	delete(m.reservations, f)
}

// replicasByHistory returns all published replicas, and also its argument if that is not nil. The replicas
// with the most history (the most deleted tuples) come first.
func (m *Memory) replicasByHistory(own *Replica) []*Replica {
	replicas := []*Replica{own}
	m.mu.Lock()
	for f := range m.reservations {
		replicas = append(replicas, f.Replica())
	}
	m.mu.Unlock()
	deleted := map[*Replica]int64{}
	for _, c := range replicas {
		if c != nil {
			stats := c.store.Stats()
			deleted[c] = stats.Versions - stats.Tuples
		}
	}
	return slices.SortedFunc(maps.Keys(deleted), func(a, b *Replica) int { return cmp.Compare(deleted[b], deleted[a]) })
}

// dropHistory frees the old revisions of r, and lowers its reservation accordingly.
func (m *Memory) dropHistory(r *Replica) {
	f := r.follower
	before := r.Size()
	r.store.DropHistory()
	size := r.Size()
	if size < before {
		f.config.Log.Warn("dropped the tenant's history to stay within the memory limit", "freed", numfmt.Bytes(before-size))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	// Skip a discarded replica, because its reservation now belongs to the replica that replaces it.
	if r.Ready() && size < m.reservations[f] {
		m.setLocked(f, size)
	}
}
