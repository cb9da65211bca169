package work

import (
	"fmt"
	"slices"
	"sync"
)

// Memory divides the memory for large questions among owners. Of what the other owners leave free, an
// owner's largest lease may have one half, and its other leases together one quarter. Therefore many smaller
// questions cannot stop a large one, and an owner always leaves room for the next. Memory is safe for
// concurrent use.
type Memory struct {
	// Total returns the bytes that all owners may hold now. Reclaim asks an owner to release the leases
	// that it can do without. Replace these functions only before the first lease.
	Total   func() int64
	Reclaim func(Owner)

	// mu guards the fields below, and Lease.bytes.
	mu     sync.Mutex
	leases map[Owner][]*Lease
	held   int64
}

// A Lease is the memory of one question, or of one part of it. It implements graph.Lease.
type Lease struct {
	memory *Memory
	owner  Owner
	bytes  int64
}

// A MemoryError refuses a question because its owner has used its share of the Memory.
type MemoryError struct {
	Owner Owner
	// Needed is what the question has asked for, and Available what it could have, in bytes.
	Needed, Available int64
}

func (e *MemoryError) Error() string {
	return fmt.Sprintf("the question needs more than %d KiB of memory, and %s has %d KiB left for it on this node", e.Needed>>10, e.Owner, e.Available>>10)
}

// Lease returns an empty lease for an owner. The caller must release it.
func (m *Memory) Lease(owner Owner) *Lease { return &Lease{memory: m, owner: owner} }

// Held returns the bytes of all leases.
func (m *Memory) Held() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.held
}

// Raise raises the lease to a positive number of bytes. The error is a *MemoryError.
func (l *Lease) Raise(bytes int64) error {
	if l.tryRaise(bytes) == nil {
		return nil
	}
	l.memory.Reclaim(l.owner)
	return l.tryRaise(bytes)
}

func (l *Lease) tryRaise(bytes int64) error {
	m := l.memory
	total := m.Total()
	m.mu.Lock()
	defer m.mu.Unlock()
	// own and largest describe the owner's leases apart from l.
	var own, largest int64
	for _, other := range m.leases[l.owner] {
		if other != l {
			own += other.bytes
			largest = max(largest, other.bytes)
		}
	}
	room := total - (m.held - own - l.bytes)
	available := room / 2
	if bytes <= largest {
		available = room/4 - (own - largest)
	}
	if bytes > available {
		return &MemoryError{Owner: l.owner, Needed: bytes, Available: max(available, 0)}
	}
	if l.bytes == 0 {
		m.leases[l.owner] = append(m.leases[l.owner], l)
	}
	m.held += bytes - l.bytes
	l.bytes = bytes
	return nil
}

// Release returns the memory of the lease.
func (l *Lease) Release() {
	m := l.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held -= l.bytes
	l.bytes = 0
	m.leases[l.owner] = slices.DeleteFunc(m.leases[l.owner], func(other *Lease) bool { return other == l })
	if len(m.leases[l.owner]) == 0 {
		delete(m.leases, l.owner)
	}
}
