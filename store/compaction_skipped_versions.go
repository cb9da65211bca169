package store

import (
	"slices"
	"sync/atomic"
	"weak"
)

const (
	// skipsPerCopy is the cost of copying a version in a compaction, relative to the cost of skipping a dead
	// version in a read.
	skipsPerCopy = 32
	// minCostlySkips is the minimum number of skips that can trigger a compaction, no matter how small the
	// tenant is.
	minCostlySkips = 1 << 16
	// minReportedSkips is the batch size in which an Iter adds its skips to the shared counter. Without
	// batching, one dead version in a popular tuple set would make all readers contend for the counter.
	minReportedSkips = 32
)

// deadSkips counts the dead versions that readers of a generation have had to skip. Once the skipping has
// cost as much as a compaction would, the tenant is compacted, even if few of its versions are dead.
type deadSkips struct {
	count atomic.Int64
	// rule is nil while the generation has no dead versions.
	rule atomic.Pointer[skipRule]
}

// A skipRule tells readers which skipped versions to count, and when to request a compaction.
type skipRule struct {
	// horizon is the store's horizon. Only versions that ended at or before it are counted.
	horizon uint64
	limit   int64
	// store is a weak pointer, so that an old view keeps only its own generation in memory, not the whole
	// store.
	store  weak.Pointer[Store]
	tenant string
}

// watchSkips tells the tenant's readers to count the dead versions that they skip. The caller must hold
// writeMu.
func (s *Store) watchSkips(ts *tenantState, horizon uint64) {
	g := ts.gen.Load()
	if g.deadVersions == 0 {
		return
	}
	dead, total := g.countVersions()
	limit := max(skipsPerCopy*int64(total-dead), minCostlySkips)
	g.skips.rule.Store(&skipRule{horizon: horizon, limit: limit, store: weak.Make(s), tenant: ts.info.Name})
}

// noteSkipped records that a reader has skipped a deleted version. The skip counts only if the version is
// dead, because only then would a compaction remove it. Skips accumulate in *unreported, which belongs to the
// reader, and are added to the shared counter in batches.
func (g *generation) noteSkipped(ref uint32, unreported *uint32) {
	if rule := g.skips.rule.Load(); rule == nil || !g.hasEndedBy(g.versions.at(ref), rule.horizon) {
		return
	}
	*unreported++
	if *unreported == minReportedSkips {
		g.skips.add(*unreported)
		*unreported = 0
	}
}

// add records that a reader has skipped n dead versions. It requests a compaction when the total reaches the
// limit. The request may fail for lack of memory, so add repeats it at each multiple of the limit.
func (d *deadSkips) add(n uint32) {
	rule := d.rule.Load()
	if count := d.count.Add(int64(n)); count/rule.limit == (count-int64(n))/rule.limit {
		return
	}
	if s := rule.store.Value(); s != nil {
		// Use a goroutine, because a reader must never wait for the write lock.
		go s.compactSkipped(rule.tenant)
	}
}

// isCostly reports whether skipping dead versions has cost more than a compaction would.
func (d *deadSkips) isCostly() bool {
	rule := d.rule.Load()
	return rule != nil && d.count.Load() >= rule.limit
}

// compactSkipped starts compacting a tenant whose readers have skipped too many dead versions.
func (s *Store) compactSkipped(tenant string) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	st := s.state.Load()
	if ts, err := st.find(tenant, 0); err == nil {
		s.startCompactions(slices.Values([]*tenantState{ts}), st.horizon, s.opts.CollectPercent)
	}
}

// HasCostlySkips reports whether a tenant needs compacting because its readers spend too much time skipping
// dead versions. The compaction starts as soon as the copy budget allows; see SetCopyBudget.
func (s *Store) HasCostlySkips(tenant string) bool {
	ts, err := s.state.Load().find(tenant, 0)
	return err == nil && ts.gen.Load().skips.isCostly()
}
