package pglog

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/internal/work"
)

const (
	// compactionInterval is how often a node looks for tenants that need compaction.
	compactionInterval = 2 * time.Second
	// minCompactedBytes is the size below which a tenant is never compacted.
	minCompactedBytes = 128 << 10
)

// compactAll periodically compacts the loaded tenants, one at a time, until ctx is done. In this package,
// stores never start a compaction on their own.
func (n *Node) compactAll(ctx context.Context) {
	for wait.Sleep(ctx, compactionInterval) {
		for l := range n.loaded() {
			if !l.Ready() || l.usage.size.Load() < minCompactedBytes {
				continue
			}
			if err := l.compact(ctx); err != nil && ctx.Err() == nil {
				n.log.Warn("failed to free the memory of deleted tuples", "tenant", l.tenant, "err", err)
			}
		}
	}
}

// liveSize returns the size that the tenant would have after a compaction, in bytes.
func (l *Log) liveSize() int64 { return l.store.OwnerSize(l.currentHead().name, work.Tenant(l.tenant)) }

// compact frees the tuple versions that are no longer readable. It does so only if they take a third of the
// tenant's memory, if the tenant is almost full, or if they slow down reads.
func (l *Log) compact(ctx context.Context) error {
	m := l.node.memory
	size, live := l.usage.size.Load(), l.liveSize()
	isSlow := l.store.HasCostlySkips(l.currentHead().name)
	if live > size/3*2 && size < l.memoryUsage().Capacity/10*9 && !isSlow {
		return nil
	}
	_, isWasteful := l.store.SetCopyBudget(0, true)
	if !isWasteful && !isSlow {
		return nil
	}

	// Besides a copy of the live data, a compaction needs memory for growing its tables and for mapping old
	// references to new ones.
	need := live + live/2 + size/4
	c := &charge{kind: forCopy}
	if !m.tryGrow(c, need) {
		if need <= m.part(ceilingPercent-targetPercent) {
			// The memory will be available once the evicted logs are garbage collected. Try again next time.
			m.collect()
			return nil
		}
		if !isWasteful {
			return nil
		}
		return l.reloadWithoutDead(ctx)
	}
	defer m.release(c)

	// The memory is already reserved, so give the store a budget that cannot block the compaction.
	taken, _ := l.store.SetCopyBudget(m.limit, true)
	// Keep the memory reserved until the compaction has ended and no snapshot still refers to the old data.
	for (taken > 0 || l.usage.captures.Load() > 0) && wait.Sleep(ctx, memoryPollInterval) {
		taken, _ = l.store.SetCopyBudget(0, false)
	}
	l.store.SetCopyBudget(0, false)
	return l.await(ctx, l.requestSync(func() { l.measure() }))
}

// reloadWithoutDead frees the unreadable tuple versions of a tenant that is too large to compact in memory.
// It saves a snapshot, which omits those versions, and reloads the tenant from it.
func (l *Log) reloadWithoutDead(ctx context.Context) error {
	state, err := l.node.readSnapshotState(ctx, l.tenant)
	if err != nil {
		return err
	}
	isSaved, err := l.saveSnapshotNow(ctx, state.due)
	if !isSaved {
		return err
	}
	l.node.log.Info("reloading a tenant, because there is not enough memory to compact it", "tenant", l.tenant)
	return l.await(ctx, l.requestSync(func() { l.copy.store = nil }))
}
