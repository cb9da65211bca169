package store

import (
	"maps"
	"math"
)

// maxTrimmed limits how many change log entries are removed each time the horizon advances. Removing that
// many takes a few milliseconds.
const maxTrimmed = 1 << 18

// raiseHorizon raises the horizon to h, but not beyond the revision being applied, and starts the
// compactions that have become worthwhile. It never lowers the horizon.
func (a *applier) raiseHorizon(h uint64) Outcome {
	h = min(h, a.rev)
	if h > a.state.horizon {
		a.state.horizon = h
		a.store.startCompactions(maps.Keys(a.store.active), h, a.store.opts.CollectPercent)
	}
	return Outcome{Revision: a.rev}
}

// DropHistory raises the horizon to the newest revision, and waits until the memory of all dead versions has
// been reclaimed. That takes time proportional to the store's size. Reads and writes continue during the
// call.
//
// It may be called only on a store with Options.IsReplica. Cluster members must all move the horizon through
// the log, because it affects the outcomes of preconditions.
func (s *Store) DropHistory() {
	for _, ts := range s.compactAll() {
		for more := true; more; {
			s.writeMu.Lock()
			more = ts.gen.Load().compaction != nil && ts.reclaim(copyBatch, s.Horizon())
			s.writeMu.Unlock()
		}
	}
}

// compactAll raises the horizon to the newest revision, and starts a compaction of every tenant that has a dead
// version. It returns those tenants.
func (s *Store) compactAll() (started []*tenantState) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	next := *s.state.Load()
	next.horizon = next.revision
	s.state.Store(&next)
	for ts := range next.tenants.all() {
		g := ts.gen.Load()
		g.trim(next.horizon)
		if dead, _ := g.countVersions(); dead > 0 {
			// Restart any running compaction, because it may have copied versions that are now dead.
			g.compaction = newCompaction(g)
			s.scheduleReclaim(ts)
			started = append(started, ts)
		}
	}
	return started
}

// HorizonStep returns the next horizon to propose on the way to goal. Usually that is goal itself. If
// discarding so much history at once would delay other commands, it returns an intermediate revision that
// still makes progress. The result may differ between nodes. HorizonStep does not block the writer.
func (s *Store) HorizonStep(goal uint64) uint64 { return s.horizonStep(goal, maxTrimmed) }

// horizonStep implements HorizonStep. The step removes at most maxCount entries from the change logs,
// unless a single revision has more.
func (s *Store) horizonStep(goal uint64, maxCount int) uint64 {
	st := s.state.Load()
	horizon := st.horizon
	var logs []*changeLog
	for ts := range st.tenants.all() {
		log := &ts.gen.Load().log
		if log.countUntil(goal) > 0 {
			logs = append(logs, log)
		}
	}

	for goal > horizon+1 {
		n := 0
		for _, l := range logs {
			n += l.countUntil(goal)
		}
		if n <= maxCount {
			break
		}
		goal = horizon + (goal-horizon)/2
	}
	return goal
}

// OldestChange returns the oldest revision above the horizon that changed a tuple or a record. If no such
// revision exists, raising the horizon would not free any memory.
func (s *Store) OldestChange() (rev uint64, exists bool) {
	st := s.state.Load()
	rev = math.MaxUint64
	for ts := range st.tenants.all() {
		rev = min(rev, ts.gen.Load().log.firstAfter(st.horizon))
	}
	return rev, rev != math.MaxUint64
}

// firstAfter returns the first revision after rev with a creation or a change, or math.MaxUint64 if there is none.
func (l *changeLog) firstAfter(rev uint64) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	first := uint64(math.MaxUint64)
	if i := l.creations.search(func(c creation) bool { return c.rev > rev }); i < l.creations.n {
		first = l.creations.at(i).rev
	}
	if i := l.changes.search(func(c change) bool { return c.rev > rev }); i < l.changes.n {
		first = min(first, l.changes.at(i).rev)
	}
	return first
}

// countUntil returns the number of creations and changes at or below rev.
func (l *changeLog) countUntil(rev uint64) int {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.creations.search(func(c creation) bool { return c.rev > rev }) + l.changes.search(func(c change) bool { return c.rev > rev })
}
