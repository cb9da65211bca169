package pglog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/telemetry"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

const (
	// maxCallerLoads limits the number of tenants that one caller may be loading at the same time, including
	// tenants that turn out not to exist.
	maxCallerLoads = 32
	// A load counts as large if it exceeds largeLoadBytes or the memory limit divided by largeLoadDivisor.
	// Each caller may run only one large load at a time, because two could reserve all the memory.
	largeLoadBytes   = 8 << 20
	largeLoadDivisor = 256
)

// A load holds the resources that a log uses while it loads its tenant into a new store. Only the log's
// worker uses it.
type load struct {
	memory *memory
	// ctx carries the task that is charged for the load's CPU time. Charging starts with ld.yield and stops
	// with ld.suspend.
	ctx    context.Context
	charge *charge
	// covered is the largest tenant size, in bytes, that the current memory reservation allows.
	covered int64
	// isLarge is true if the load holds its caller's slot in Node.largeLoads.
	isLarge bool
}

// requestLog returns a tenant's log, and starts to load or update it in the background. The background work
// continues even if ctx is canceled. requestLog fails only if ctx is canceled before that work can start.
func (n *Node) requestLog(ctx context.Context, tenant string) (*Log, *syncResult, error) {
	if l := n.find(tenant); l != nil {
		return l, l.requestSync(), nil
	}
	leave, err := n.callerLoads.Acquire(ctx, work.Of(ctx).Owner())
	if err != nil {
		return nil, nil, err
	}
	l := n.register(ctx, tenant)
	result := l.requestSync()
	// Hold the caller's slot until the load ends, so that a caller cannot evade the limit with short
	// deadlines.
	n.start(func() {
		defer leave()
		select {
		case <-result.done:
		case <-n.running.Done():
		}
	})
	return l, result, nil
}

// awaitLoad waits for the load that requestLog started. It returns the same errors as ReadIndex.
func (l *Log) awaitLoad(ctx context.Context, result *syncResult) error {
	ctx, end := telemetry.StartChild(ctx, "load tenant")
	defer end()
	err := l.await(ctx, result)
	if err == nil && l.LastContact() > heartbeatInterval {
		// The data may have become stale during a slow load, so catch up once more.
		_, err = l.ReadIndex(ctx)
	}
	return err
}

// loadKept loads the tenants that match Config.PreloadTenants, skipping any that do not fit in memory.
func (n *Node) loadKept(ctx context.Context) error {
	if len(n.config.PreloadTenants) == 0 {
		return nil
	}

	var tenants []string
	total := n.memory.sum(forKept)
	var tenant string
	var size int64
	err := n.db.query(ctx, n.db.other, scanEach(func() {
		if n.config.keeps(tenant) && n.find(tenant) == nil {
			total += size
			if total <= n.memory.part(targetPercent) {
				tenants = append(tenants, tenant)
			}
		}
	}, &tenant, &size), `SELECT tenant, size FROM pemba_log.logs WHERE name IS NOT NULL`)
	if err != nil {
		return fmt.Errorf("find the tenants to keep: %w", err)
	}

	if part := n.memory.part(keptPercent); total > part {
		n.log.Warn("the tenants that match --preload-tenants exceed their memory share, so they may be evicted; raise --memory-limit, or preload fewer tenants",
			"bytes", total, "part", part)
	}

	for batch := range slices.Chunk(tenants, maxCallerLoads) {
		results := make([]*syncResult, len(batch))
		for i, tenant := range batch {
			results[i] = n.register(ctx, tenant).requestSync()
		}

		for i, tenant := range batch {
			err := n.await(ctx, results[i])
			for errors.Is(err, commitlog.ErrInsufficientMemory) {
				_, err = n.Open(ctx, tenant)
			}
			// Corruption affects only its own tenant, and has already been logged.
			if err != nil && !errors.Is(err, commitlog.ErrCorrupt) {
				return fmt.Errorf("load tenant %s: %w", tenant, err)
			}
		}
	}
	return nil
}

// beginLoad starts to load the tenant at head h into a new store. It restores the newest snapshot at or
// before h, if there is one. The caller then applies the remaining entries.
func (l *Log) beginLoad(h *head) error {
	n := l.node
	c := &l.copy
	l.endLoad()
	c.load = &load{memory: n.memory, ctx: work.With(n.running, l.usage.task), charge: &charge{}}

	s := n.newStore()
	if !h.exists() {
		if h.revision > 0 {
			// The tenant was deleted. Keep its identity in the store, so that package authz recognizes its
			// old consistency tokens.
			s.Apply(h.revision, encode(h.initCommands(n.FeatureLevel())))
		}
		c.store = s
		c.applied = h.position
		return nil
	}

	snap, err := n.findSnapshot(h)
	if err != nil {
		return err
	}
	if err := l.admitLoad(max(h.size, snap.size, logOverhead)); err != nil {
		return err
	}

	l.usage.task.Begin(c.load.ctx)
	defer c.load.suspend()
	if err := n.restore(c.load.ctx, s, h, snap); err != nil {
		return err
	}
	c.store = s
	c.applied = snap.at
	return c.load.cover(s.Size())
}

// admitLoad waits until the log may load a tenant of the given size, and reserves the memory.
func (l *Log) admitLoad(size int64) error {
	n := l.node
	ld := l.copy.load
	l.usage.size.Store(size)
	if !l.isReserved() && size > min(largeLoadBytes, n.memory.limit/largeLoadDivisor) {
		if err := n.largeLoads.Await(n.running, l.usage.caller, 1); err != nil {
			return err
		}
		ld.isLarge = true
	}
	if l.store.Revision() > 0 && !l.store.IsDropped() {
		// Keep serving reads from the old data if there is enough memory for both copies.
		both := &charge{kind: forCopy}
		if n.memory.tryGrow(both, loadBytes(size)) {
			ld.charge = both
			ld.covered = size
			return nil
		}
		l.drop()
		l.usage.size.Store(size)
	}
	return ld.cover(size)
}

// cover grows the load's memory reservation to fit a tenant of the given size. It returns the same errors as
// memory.reserve.
func (ld *load) cover(size int64) error {
	// Tolerate some growth without reserving more. The reservation includes a 25% margin, most of which is
	// unused while entries are replayed.
	if size <= ld.covered+ld.covered/8 {
		return nil
	}
	ld.suspend()
	ld.covered = size
	return ld.memory.reserve(ld.ctx, work.Of(ld.ctx).Owner(), ld.charge, size)
}

// yield lets other work run if the load's caller has used up its CPU share. It does nothing if ld is nil.
func (ld *load) yield() error {
	if ld == nil {
		return nil
	}
	return work.Of(ld.ctx).Yield(ld.ctx)
}

// suspend stops charging CPU time to the load's caller, until ld.yield is called. It does nothing if ld is
// nil.
func (ld *load) suspend() {
	if ld != nil {
		work.Suspend(ld.ctx)
	}
}

// adoptLoad completes a load by moving the loaded data into the store that readers use. The argument is the
// tenant's name in that data.
func (l *Log) adoptLoad(name string) {
	c := &l.copy
	if l.usedAt.Load() != 0 {
		// Mark the log as used. After a long load, it could otherwise be evicted as least recently used
		// before it serves a request.
		l.noteUse()
	}
	if l.store.Adopt(c.store) {
		// The log has lost entries. Reject the queued commands, because their preconditions may refer to the
		// lost revisions.
		l.rejectQueued(unavailable(errLost))
	}
	c.store = l.store
	l.chargeStore(c.load.charge, name)
	c.load.charge = &charge{}
	l.endLoad()
}

// endLoad releases the resources of the current load, if any. It discards the new store unless that store has
// been adopted.
func (l *Log) endLoad() {
	c := &l.copy
	if c.load == nil {
		return
	}
	if c.store != l.store {
		c.store = nil
	}
	l.usage.task.End()
	l.node.memory.release(c.load.charge)
	if c.load.isLarge {
		l.node.largeLoads.Release(l.usage.caller, 1)
	}
	c.load = nil
}

// drop frees the tenant's data. Until the next load, requests and streams that use the log fail with a
// retryable error.
func (l *Log) drop() {
	l.isReady.Store(false)
	l.store.Drop(store.SystemTenant)
	l.copy.store = nil
	l.chargeStore(&charge{}, l.tenant)
}
