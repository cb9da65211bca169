package pglog

import (
	"runtime"
	"sync/atomic"
	"weak"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

const (
	// logOverhead is the memory, in bytes, that each log is charged in addition to store.Store.Size. It
	// covers the log's own objects and heap fragmentation.
	logOverhead = 5<<10 + fragmentationOverhead
	// fragmentationOverhead covers the heap fragmentation that a tenant's many small objects leave behind
	// after it is evicted.
	fragmentationOverhead = 19 << 10
	// A log's memory use is measured again whenever the newly applied entries total 1/measuresPerSize of its
	// size. Large tenants take longer to measure, so they are measured less often.
	measuresPerSize = 1024
)

// usage tracks how much memory a log uses, and which caller is charged for it.
type usage struct {
	// task is charged for loading the log. It belongs to the caller that first requested the log, and is nil
	// if the server itself did.
	task *work.Task
	// caller is the task's owner. It is cached because Task.Owner blocks while the task waits for a CPU.
	caller work.Owner
	// size is the last measured size of the log, in bytes. During a load, it is an estimate.
	size atomic.Int64
	// captures counts the snapshots that are being saved.
	captures atomic.Int32

	// charge accounts for the memory of the log's store, and is nil before the first load. It is released
	// when the anchor object is garbage collected. This field and the next two are guarded by memory.mu.
	charge *charge
	anchor *store.Symbols
	// kind classifies the log's memory charge.
	kind chargeKind
}

// chargeStore makes c the memory charge for the log's store. The worker calls it after replacing the store's
// data, and passes the tenant's name in the new data. The old data stays charged until no request holds it.
func (l *Log) chargeStore(c *charge, name string) {
	// Use a symbol table handle to detect when the data is no longer in use. Every view and capture refers to
	// its tenant's symbols, and so keeps the handle reachable.
	anchor := l.node.symbols.NewHandle()
	if v, err := l.store.View(name, 0); err == nil {
		anchor = v.Symbols()
	}
	m := l.node.memory
	u := &l.usage
	// Use a weak pointer. A strong one would keep the node, and therefore the anchor, reachable forever.
	ledger := weak.Make(m)
	runtime.AddCleanup(anchor, func(c *charge) {
		if m := ledger.Value(); m != nil {
			m.release(c)
		}
	}, c)
	size := l.store.Size() + logOverhead
	u.size.Store(size)

	m.mu.Lock()
	defer m.mu.Unlock()
	if u.charge != nil {
		m.markEvictedLocked(u.charge, l.tenant)
	}
	u.charge = c
	u.anchor = anchor
	m.setLocked(c, charge{u.kind, size})
	if u.kind == forEvicted {
		m.markEvictedLocked(c, l.tenant)
	}
}

// chargeAsEvicted reclassifies the log's memory as evicted, after the log has been removed from Node.logs.
func (l *Log) chargeAsEvicted() {
	m := l.node.memory
	u := &l.usage
	m.mu.Lock()
	defer m.mu.Unlock()
	u.kind = forEvicted
	if u.charge != nil {
		m.markEvictedLocked(u.charge, l.tenant)
	}
}

// isEvictable reports whether evicting the log is allowed and would free memory.
func (l *Log) isEvictable() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isWorking && !l.Ready() {
		// The log is being loaded.
		return false
	}
	l.node.memory.mu.Lock()
	defer l.node.memory.mu.Unlock()
	return l.usage.kind != forEvicted && l.usage.charge != nil && !l.isReserved()
}

// measure updates the recorded memory usage of a loaded log. Only the worker may call it.
func (l *Log) measure() {
	size := l.store.Size() + logOverhead
	l.usage.size.Store(size)
	l.node.memory.resize(l.usage.charge, size)
}

// noteApplied records that an entry of the given size was applied, and periodically measures the working
// copy's memory. It fails if a load has grown and cannot reserve more memory.
func (l *Log) noteApplied(bytes int) error {
	c := &l.copy
	c.unmeasured += int64(bytes)
	if c.unmeasured < l.usage.size.Load()/measuresPerSize {
		return nil
	}
	c.unmeasured = 0
	if c.load != nil {
		return c.load.cover(c.store.Size() + logOverhead)
	}
	l.measure()
	return nil
}

// Stats returns statistics that are summed over all tenants in memory. The revision and horizon come from the
// system tenant.
func (n *Node) Stats() store.Stats {
	total := n.store.Stats()
	for l := range n.loaded() {
		if l == n.Log || !l.Ready() {
			continue
		}
		s := l.store.Stats()
		// Do not count the system tenant that every store contains.
		total.Tenants += max(s.Tenants-1, 0)
		total.Tuples += s.Tuples
		total.Versions += s.Versions
		total.Objects += s.Objects
		total.Records += s.Records
		total.Requests += s.Requests
		total.Changes += s.Changes
		if s.Fullest.Share > total.Fullest.Share {
			total.Fullest = s.Fullest
		}
	}
	return total
}
