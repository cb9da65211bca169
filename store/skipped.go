package store

import (
	"slices"
	"sync/atomic"
	"weak"
)

const (
	// skipsPerCopy is the number of dead versions that readers can skip in the time in which a compaction copies one version.
	skipsPerCopy = 32
	// minCostlySkips is the number of skipped versions below which even a small tenant is not compacted.
	minCostlySkips = 1 << 16
	// minReportedSkips is the number of dead versions below which an Iter keeps its count to itself. Otherwise all
	// readers of a popular row with one dead version would write to the same memory.
	minReportedSkips = 32
)

// deadSkips counts the dead versions that the readers of a generation have skipped. Once that has cost as much as a
// copy would, the tenant is compacted, however small the dead share of it is.
type deadSkips struct {
	count atomic.Int64
	// rule is nil while the generation has no dead versions.
	rule atomic.Pointer[skipRule]
}

// A skipRule says which skipped versions count, and what happens when there are too many.
type skipRule struct {
	// horizon is the revision at or before which a dead version has ended.
	horizon uint64
	limit   int64
	// store is weak, so that an old view keeps only its own generation in memory.
	store  weak.Pointer[Store]
	tenant string
}

// watchSkips makes the readers of a tenant count the versions that are dead at the horizon. The caller must hold writeMu.
func (s *Store) watchSkips(ts *tenantState, horizon uint64) {
	g := ts.gen.Load()
	if g.deadVersions == 0 {
		return
	}
	dead, total := g.countVersions()
	limit := max(skipsPerCopy*int64(total-dead), minCostlySkips)
	g.skips.rule.Store(&skipRule{horizon: horizon, limit: limit, store: weak.Make(s), tenant: ts.info.Name})
}

// noteSkipped counts a deleted version that a reader skips, if it has ended before the history. unreported is the
// reader's own count.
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

// add counts n dead versions that a reader has skipped. At each multiple of the limit it asks for a compaction,
// because an earlier request may have found no memory for the copy.
func (d *deadSkips) add(n uint32) {
	rule := d.rule.Load()
	if count := d.count.Add(int64(n)); count/rule.limit == (count-int64(n))/rule.limit {
		return
	}
	if s := rule.store.Value(); s != nil {
		// Readers never wait for the writer.
		go s.compactSkipped(rule.tenant)
	}
}

// isCostly reports whether skipping has cost more than a copy would.
func (d *deadSkips) isCostly() bool {
	rule := d.rule.Load()
	return rule != nil && d.count.Load() >= rule.limit
}

// compactSkipped starts the compaction of a tenant whose readers have asked for one.
func (s *Store) compactSkipped(tenant string) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	st := s.state.Load()
	if ts, err := st.find(tenant, 0); err == nil {
		s.startCompactions(slices.Values([]*tenantState{ts}), st.horizon, s.opts.CollectPercent)
	}
}

// HasCostlySkips reports whether the readers of a tenant have spent more on skipping dead versions than a compaction
// would cost. That compaction starts as soon as SetCopyBudget allows it.
func (s *Store) HasCostlySkips(tenant string) bool {
	ts, err := s.state.Load().find(tenant, 0)
	return err == nil && ts.gen.Load().skips.isCostly()
}
