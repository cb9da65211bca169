package store

import (
	"iter"
	"math"
	"slices"
	"time"
)

const (
	// A tenant with at most maxImmediateCopy versions is compacted immediately instead of in the background.
	maxImmediateCopy = 8192
	// maxImmediateWork limits the total number of elements that one call to startCompactions copies
	// immediately, across all tenants. Copying that many takes a few milliseconds. The limit covers both the
	// versions and the change log entries that refer to them.
	maxImmediateWork = 3 * maxImmediateCopy
)

// startCompactions trims the tenants' change logs to the horizon, and starts any compactions that are due.
// Most of the copying happens in the background. A compaction is due if:
//
//   - the given percentage of the tenant's versions is dead;
//   - dead versions, with their IDs and contexts, take up that percentage of the tenant's memory; or
//   - readers have to skip too many dead versions.
//
// Compaction does not change any query result, so nodes may compact at different times.
func (s *Store) startCompactions(tenants iter.Seq[*tenantState], horizon uint64, percent int) {
	work := 0
	for ts := range tenants {
		g := ts.gen.Load()
		s.steps += 1 + g.trim(horizon)
		_, total := g.countVersions()
		isImmediate := total <= maxImmediateCopy && s.opts.copyStep == 0 && work < maxImmediateWork

		awaitsCensus := s.startCensus(g, horizon)
		if awaitsCensus && isImmediate {
			ts.reclaim(total, horizon)
			work += total / visitsPerElement
			awaitsCensus = false
		}
		if !awaitsCensus && s.startCompaction(g, percent) && isImmediate {
			h := g.compaction
			ts.reclaim(maxImmediateWork-work, horizon)
			work += h.work
			g = ts.gen.Load()
		}

		s.watchSkips(ts, horizon)
		switch {
		case g.compaction != nil || g.census != nil || g.objects.needsRepack():
			s.scheduleReclaim(ts)
		case !s.isWasteful(g, percent) && g.log.len() == 0:
			delete(s.active, ts)
		}
	}
	s.steps += work
}

// startCensus starts a census of g if one is due, and reports whether it did.
func (s *Store) startCensus(g *generation, horizon uint64) bool {
	if g.compaction != nil || g.textBytes() < s.minDeadBytes() || !g.needsCensus(horizon) {
		return false
	}

	g.census = newCensus(g, horizon)
	return true
}

// startCompaction starts a compaction of g if one is due and fits into the budget, and reports whether it did.
func (s *Store) startCompaction(g *generation, percent int) bool {
	isWasteful := s.isWasteful(g, percent)
	if g.compaction != nil || (!isWasteful && !g.skips.isCostly()) {
		return false
	}

	if !s.reserveCopy(g) {
		// The budget is too small for this compaction. The caller may react to that by reloading all
		// data, so report it only if the compaction would free a lot of memory.
		s.lacksBudget = s.lacksBudget || isWasteful
		return false
	}

	g.compaction = newCompaction(g)
	return true
}

// minDeadBytes returns the smallest amount of memory that is worth a compaction.
func (s *Store) minDeadBytes() int64 { return int64(s.opts.CollectMin) * versionBytes }

// countVersions returns the number of g's tuple versions and record versions, and how many of them are dead.
func (g *generation) countVersions() (dead, total int) {
	return g.deadVersions + g.deadRecords, int(g.versions.len() + g.records.versions.len())
}

// isWasteful reports whether at least the given percentage of g is dead, so that g should be compacted.
func (s *Store) isWasteful(g *generation, percent int) bool {
	dead, total := g.countVersions()
	hasManyDead := dead >= s.opts.CollectMin && 100*dead >= percent*total

	deadBytes, totalBytes := g.weighVersions()
	deadBytes += g.deadRecordBytes
	totalBytes += g.records.bytes
	hasLargeDead := deadBytes >= s.minDeadBytes() && 100*deadBytes >= int64(percent)*totalBytes

	return hasManyDead || hasLargeDead
}

// reserveCopy reserves memory for a compacted copy of g from the copy budget, and reports whether the budget
// was sufficient.
func (s *Store) reserveCopy(g *generation) bool {
	var m Memory
	m.add(g)
	deadBytes, totalBytes := g.weighVersions()
	need := prorate(m.Total(), totalBytes-deadBytes, totalBytes)

	// Allow for tables that grow during the copy, and for the maps from old to new references.
	_, total := g.countVersions()
	need += need/4 + 8*int64(total)
	if need > s.copyBudget {
		return false
	}
	s.copyBudget -= need
	return true
}

// eagerPercent is used instead of Options.CollectPercent when memory is low.
const eagerPercent = 10

// SetCopyBudget sets the number of bytes that new compactions may allocate. A compaction that does not fit
// into the budget is postponed. If isShort is true, memory is low, and tenants are compacted even if only a
// small share of their versions is dead.
//
// The first result is the memory held by running compactions. It is 0 only if there are none. The second
// result reports whether a compaction has been postponed since the last call.
func (s *Store) SetCopyBudget(budget int64, isShort bool) (taken int64, lacksBudget bool) {
	percent := s.opts.CollectPercent
	if isShort {
		percent = eagerPercent
	}

	// Postponed compactions are retried here, because the horizon of an idle store does not move.
	var wasteful []*tenantState
	s.eachTenant(func(ts *tenantState) {
		g := ts.gen.Load()
		if s.isWasteful(g, percent) || (isShort && (g.skips.isCostly() || g.objects.needsRepack())) {
			wasteful = append(wasteful, ts)
		}
	})

	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.copyBudget = budget
	s.lacksBudget = false

	st := s.state.Load()
	isCompacting := func(ts *tenantState) bool { return ts.gen.Load().compaction != nil }
	if !slices.ContainsFunc(s.reclaiming, isCompacting) {
		isRemoved := func(ts *tenantState) bool { return st.tenant(ts.info.Name) != ts }
		s.startCompactions(slices.Values(slices.DeleteFunc(wasteful, isRemoved)), st.horizon, percent)
	}

	for _, ts := range s.reclaiming {
		if h := ts.gen.Load().compaction; h != nil {
			taken += tenantBytes + h.bytes()
		}
	}
	return taken, s.lacksBudget
}

// reclaim continues the tenant's compaction or census. If there is neither, it repacks
// pages. It processes about n elements and reports whether work remains.
func (ts *tenantState) reclaim(n int, horizon uint64) (more bool) {
	g := ts.gen.Load()
	if g.compaction == nil && g.census != nil {
		if !g.census.step(g, n*visitsPerElement) {
			return true
		}
		g.lastCensus = g.census.result
		g.census = nil
		return g.objects.needsRepack()
	}

	g.size = 0
	if g.compaction == nil {
		// Repacking one page counts as much as copying this many elements.
		const elementsPerPage = 256
		return g.objects.repack(max(1, n/elementsPerPage), horizon)
	}

	if !g.compaction.step(n, horizon) {
		return true
	}
	compacted := g.compaction.finish(horizon)
	g.compaction = nil
	ts.gen.Store(compacted)
	return compacted.objects.needsRepack()
}

// trim removes the changes at or below the horizon, and returns their number.
func (g *generation) trim(horizon uint64) (n int) {
	g.log.trim(horizon, func(number uint64, c change) {
		n++
		g.countDead(c)
		g.size = 0
		if g.compaction != nil {
			g.compaction.noteTrimmed(number, c)
		}
	})
	// Trim the timeline after the change log. That way, a reader that can still read a revision's changes can
	// also find its time.
	g.timeline.trim(horizon)
	return n
}

// countDead updates the dead version counts when the horizon reaches c. The version that c deleted or
// superseded is dead from then on.
func (g *generation) countDead(c change) {
	switch c.kind {
	case changeDelete:
		g.deadVersions++
		g.creditVersion(c.ref)
	case changeRecord:
		if v := g.records.versions.at(c.ref); v.older != 0 || v.isDeletion {
			g.deadRecords++
			g.creditRecord(c.ref)
		}
	}
}

// retainedVersions returns the number of tuple versions that are live or ended above the horizon. Unlike the
// number of versions in memory, it is the same on every node.
func (g *generation) retainedVersions() int { return int(g.versions.len()) - g.deadVersions }

// ensureRefs returns the tenant's generation, after making sure that it has enough unused references
// and object IDs for n more tuples. If they might run out, it compacts the tenant immediately.
func (ts *tenantState) ensureRefs(n int, horizon uint64) *generation {
	g := ts.gen.Load()
	if int(g.versions.len())+n > maxStoredVersions || int(g.objects.len())+2*n > maxObjects {
		g.compaction = nil
		g = g.rebuild(horizon)
		ts.gen.Store(g)
	}
	return g
}

// rebuild runs a whole compaction of g in one step and returns the new generation.
func (g *generation) rebuild(horizon uint64) *generation {
	h := newCompaction(g)
	h.step(math.MaxInt, horizon)
	return h.finish(horizon)
}

// load adds a tuple version that is copied from another generation, and returns its reference.
// Versions must be loaded in the order of their creation.
//
// v.created is 0 if the version was created at or below the horizon. older is the reference of the
// tuple's previous version, or 0. deleted is the revision that ended the version, or 0 if it is live.
func (g *generation) load(v versionData, older uint32, deleted uint64) uint32 {
	if v.created != 0 {
		g.log.created(v.created, g.versions.len()+1)
	}
	ref := g.addVersion(v, older)
	if deleted != 0 {
		g.endVersion(ref, deleted)
	}
	return ref
}

// rebuildChanges adds tuple deletions and record changes to the change log of a restored generation. Loading
// the snapshot has logged only the tuple creations.
func (g *generation) rebuildChanges(horizon uint64) {
	for _, c := range g.listChanges(horizon) {
		g.log.add(c)
	}
	g.log.floor = max(g.log.floor, horizon)
}

// listChanges returns the tuple deletions and record changes above the horizon, in sorted order. It
// derives them from the stored versions and does not use the change log.
func (g *generation) listChanges(horizon uint64) []change {
	var changes []change
	for ref := uint32(1); ref <= g.versions.len(); ref++ {
		if d := g.deleted(g.versions.at(ref)); d > horizon {
			changes = append(changes, change{rev: d, ref: ref, kind: changeDelete})
		}
	}
	for ref := uint32(1); ref <= g.records.versions.len(); ref++ {
		if v := g.records.versions.at(ref); v.created > horizon {
			changes = append(changes, change{rev: v.created, ref: ref, kind: changeRecord})
		}
	}
	sortChanges(changes)
	return changes
}

// copyBatch is the number of elements that a background compaction copies in one step. The writer is
// blocked during a step, which takes about half a millisecond.
const copyBatch = 512

// scheduleReclaim queues a tenant for a compaction, a census or repacking in the background, and starts the
// background goroutine if the queue was empty. The caller must hold writeMu.
func (s *Store) scheduleReclaim(ts *tenantState) {
	if ts.isQueued {
		return
	}
	ts.isQueued = true
	s.reclaiming = append(s.reclaiming, ts)
	if s.opts.copyStep == 0 && len(s.reclaiming) == 1 {
		go s.reclaimAll()
	}
}

// reclaimAll works through the queued tenants in short steps, and returns when the queue is empty.
// It releases writeMu between the steps, so that the writer can continue.
func (s *Store) reclaimAll() {
	for {
		began := time.Now()
		s.writeMu.Lock()
		more := s.reclaim(copyBatch)
		s.writeMu.Unlock()
		if !more {
			return
		}
		// Sleep for as long as the step took, so that compaction uses at most half of a CPU.
		time.Sleep(time.Since(began))
	}
}

// reclaim copies about n elements for the first queued tenant, and reports whether work remains. It
// removes finished and deleted tenants from the queue. The caller must hold writeMu.
func (s *Store) reclaim(n int) (more bool) {
	if len(s.reclaiming) == 0 {
		return false
	}

	st := s.state.Load()
	ts := s.reclaiming[0]
	exists := st.tenant(ts.info.Name) == ts
	if exists && ts.reclaim(n, st.horizon) {
		return true
	}

	s.watchSkips(ts, st.horizon)
	s.reclaiming[0] = nil
	s.reclaiming = s.reclaiming[1:]

	// A census may have found dead text, and more versions may have died in the meantime.
	g := ts.gen.Load()
	ts.isQueued = exists && (s.startCompaction(g, s.opts.CollectPercent) || s.startCensus(g, st.horizon))
	if ts.isQueued {
		s.reclaiming = append(s.reclaiming, ts)
	}
	return len(s.reclaiming) > 0
}
