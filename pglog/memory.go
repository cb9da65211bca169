package pglog

import (
	"cmp"
	"context"
	"math"
	"runtime"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/internal/work"
)

// These constants are percentages of a memory limit. TENANTS.md explains them.
const (
	// tenantPercent is the maximum size of one tenant.
	tenantPercent = 40
	// keptPercent is the maximum size of a reserved tenant. It is also the combined allowance for reserved
	// and preloaded tenants. When they exceed the allowance, preloaded tenants may be evicted.
	keptPercent = 15
	// Eviction starts when loaded tenants and loads in progress together exceed targetPercent. It frees an
	// extra slackPercent, so that the next few loads need no eviction.
	targetPercent = 60
	slackPercent  = 2
	// callerPercent is one caller's share of the memory. Logs beyond that share are evicted before the logs
	// of other callers.
	callerPercent = 8
	// Loads larger than hugePercent wait for memory in FIFO order.
	hugePercent = 6
	// ceilingPercent limits the sum of all memory charges.
	ceilingPercent = 75
)

const (
	// A load that is waiting for memory retries every memoryPollInterval, up to maxReserveAttempts times.
	memoryPollInterval = 10 * time.Millisecond
	maxReserveAttempts = 500
	// pinnedAfter is how long requests may hold an evicted tenant before they can be canceled to free its
	// memory.
	pinnedAfter = time.Second
	// minGCInterval is the shortest time between two forced garbage collections.
	minGCInterval = 100 * time.Millisecond
)

// errTooLarge is the error for a tenant that can never fit in this node's memory. A tenant can grow that
// large while only nodes with more memory are running.
var errTooLarge = &commitlog.StoreFullError{Message: "the tenant is too large for the memory of this node", Fix: "raise --memory-limit"}

// A chargeKind classifies what charged memory is used for.
type chargeKind uint8

const (
	// forLoad is memory reserved for loading a tenant. Other logs are evicted to make room for it.
	forLoad chargeKind = iota
	// forCopy is temporary memory for compacting, reloading or saving a tenant that is already loaded.
	// Reserving it does not wait for evictions.
	forCopy
	forKept
	forEvictable
	// forEvicted is the memory of evicted data. Requests may still hold that data, so it stays charged until
	// it is garbage collected.
	forEvicted
	chargeKinds
)

// A charge is an amount of memory that counts against the node's limit. Its fields are guarded by memory.mu.
type charge struct {
	kind  chargeKind
	bytes int64
}

// memory tracks how much memory a node's tenants use, and decides when a load may start. It is safe for
// concurrent use.
type memory struct {
	// limit is the node's memory limit, in bytes.
	limit int64
	// evict is called to free the given number of bytes for a caller's load, by evicting logs.
	evict func(caller work.Owner, need int64)
	// isOver receives a value when logs must be evicted. Its capacity is 1.
	isOver chan struct{}
	// turn is a FIFO lock. A load above hugePercent holds it while waiting for memory.
	turn *work.Budget

	// mu guards the fields below, and all charges.
	mu   sync.Mutex
	sums [chargeKinds]int64
	// These fields estimate how much evicted data is still held by requests, in bytes. Data is "suspected" if
	// it was evicted before the last forced garbage collection began. It is "pinned" if it has survived a
	// forced collection.
	pinned, suspected int64
	// collectAt is the earliest monotonic time at which another garbage collection may be forced.
	collectAt int64
	// evictions has an entry for each charge of kind forEvicted.
	evictions map[*charge]eviction
}

// An eviction records which tenant was evicted, and at what monotonic time.
type eviction struct {
	tenant string
	at     int64
}

// newMemory returns a memory tracker for a node. A limit of 0 means unlimited.
func newMemory(limit int64, evict func(work.Owner, int64)) *memory {
	return &memory{
		limit:     cmp.Or(limit, math.MaxInt64/2),
		evict:     evict,
		isOver:    make(chan struct{}, 1),
		turn:      &work.Budget{Limit: 1},
		evictions: map[*charge]eviction{},
	}
}

// part returns a percentage of the limit, in bytes.
func (m *memory) part(percent int64) int64 { return m.limit / 100 * percent }

// sum returns the total size, in bytes, of all charges of the given kinds.
func (m *memory) sum(kinds ...chargeKind) (bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, kind := range kinds {
		bytes += m.sums[kind]
	}
	return bytes
}

// excess returns how many bytes must be evicted to make room for a reservation of the given size. The result
// is negative if there is memory to spare.
func (m *memory) excess(need int64) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.excessLocked(need)
}

func (m *memory) excessLocked(need int64) int64 {
	return m.sums[forLoad] + m.sums[forKept] + m.sums[forEvictable] + need - m.goalLocked()
}

// goalLocked returns the current memory target, in bytes, for loaded tenants and loads in progress. The
// caller must hold m.mu.
func (m *memory) goalLocked() int64 {
	return min(m.part(targetPercent), m.part(ceilingPercent)-m.pinned-m.sums[forCopy])
}

// shared returns how many bytes are currently available to ordinary tenants, which excludes reserved and
// preloaded tenants.
func (m *memory) shared() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.goalLocked() - m.sums[forKept]
}

// setLocked changes a charge, even if that exceeds the ceiling. The caller must hold m.mu.
func (m *memory) setLocked(c *charge, to charge) {
	m.sums[c.kind] -= c.bytes
	m.sums[to.kind] += to.bytes
	*c = to
	m.suspected = min(m.suspected, m.sums[forEvicted])
	m.pinned = min(m.pinned, m.suspected)
	if m.excessLocked(0) > 0 {
		notify(m.isOver)
	}
}

// resize sets the bytes of a charge, even if that exceeds the ceiling.
func (m *memory) resize(c *charge, bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.setLocked(c, charge{c.kind, bytes})
}

// release frees the memory that c has reserved.
func (m *memory) release(c *charge) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.setLocked(c, charge{c.kind, 0})
	delete(m.evictions, c)
}

// markEvictedLocked records that charge c now covers evicted data from the given tenant. The caller must hold
// m.mu.
func (m *memory) markEvictedLocked(c *charge, tenant string) {
	m.setLocked(c, charge{forEvicted, c.bytes})
	m.evictions[c] = eviction{tenant, monotonic()}
}

// tryGrow raises c to the given size, and reports whether it succeeded. It fails if the total of all charges
// would exceed the ceiling.
func (m *memory) tryGrow(c *charge, bytes int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	total := bytes - c.bytes
	for _, sum := range m.sums {
		total += sum
	}
	if total > m.part(ceilingPercent) {
		return false
	}
	m.setLocked(c, charge{c.kind, bytes})
	return true
}

// loadBytes estimates the peak memory for loading a tenant of the given size. That includes read buffers and
// the space for sorting tuples.
func loadBytes(size int64) int64 { return size + size/4 + min(size, 8<<20) }

// reserve grows c until it is large enough to load a tenant of the given size. If memory is short, it evicts
// logs and waits for memory to be released. No other goroutine may change c.
//
// It returns errTooLarge if the tenant can never fit, commitlog.ErrInsufficientMemory if it does not fit now,
// or context.Cause(ctx).
func (m *memory) reserve(ctx context.Context, caller work.Owner, c *charge, size int64) error {
	if c.bytes == 0 && size > m.part(hugePercent) {
		// Start huge loads in FIFO order. Otherwise one caller could starve the others, by always reusing the
		// memory that its previous load freed.
		leave, err := m.turn.Acquire(ctx, work.Owner{})
		if err != nil {
			return err
		}
		defer leave()
	}

	// Subtract the memory of reserved and preloaded tenants, but only up to their allowance. Anything beyond
	// that can be evicted.
	available := m.part(ceilingPercent-slackPercent) - min(m.sum(forKept), m.part(keptPercent+slackPercent))
	if size > available {
		return errTooLarge
	}

	bytes := min(loadBytes(size), available)
	for range maxReserveAttempts {
		// Evict only if the load would then fit. Eviction cannot free the memory that other loads have
		// reserved.
		if need := bytes - c.bytes; m.sum(forLoad, forCopy)+need <= available+m.part(slackPercent) {
			m.evict(caller, need)
		}
		if m.tryGrow(c, bytes) {
			return nil
		}
		m.collect()
		if !wait.Sleep(ctx, memoryPollInterval) {
			return context.Cause(ctx)
		}
	}
	return commitlog.ErrInsufficientMemory
}

// collect forces a garbage collection if that might free evicted logs. It is rate-limited to spend at most
// 20% of the time in forced collections.
func (m *memory) collect() {
	began := monotonic()
	m.mu.Lock()
	if m.sums[forEvicted] == 0 || began < m.collectAt {
		m.mu.Unlock()
		return
	}
	m.pinned, m.suspected = m.suspected, m.sums[forEvicted]
	m.collectAt = math.MaxInt64
	m.mu.Unlock()

	runtime.GC()

	m.mu.Lock()
	defer m.mu.Unlock()
	now := monotonic()
	m.collectAt = now + max(4*(now-began), int64(minGCInterval))
}

// DataSize returns the memory of the tenants that are loaded or being loaded, in bytes.
func (n *Node) DataSize() int64 { return n.memory.sum(forLoad, forKept, forEvictable) }

// PinnedTenants returns the evicted tenants whose data is still held by requests. The server should cancel
// slow readers of these tenants to free the memory. The result is empty as long as there is enough memory for
// loads.
func (n *Node) PinnedTenants() (tenants []string) {
	m := n.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pinned <= m.part(ceilingPercent-targetPercent) {
		return nil
	}
	// Skip recent evictions, which may simply not have been garbage collected yet.
	before := monotonic() - int64(pinnedAfter)
	for _, e := range m.evictions {
		if e.at <= before {
			tenants = append(tenants, e.tenant)
		}
	}
	return tenants
}
