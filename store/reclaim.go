package store

// maxImmediateCopy is the number of versions up to which a tenant is compacted
// at once, which takes some milliseconds.
const maxImmediateCopy = 8192

// startCompaction trims the change log at the horizon and starts a compaction if at
// least percent % of the versions are dead, or of the memory, if records are large. It reports whether there is work
// for scheduleReclaim. It runs within Apply; compaction does not change any
// answer, so nodes may do it at different times.
func (s *Store) startCompaction(ts *tenantState, horizon uint64, percent int) (worthwhile bool) {
	g := ts.gen.Load()
	g.trim(horizon)
	dead := g.deadFacts + g.deadRecords
	all := int(g.facts.len() + g.records.versions.len())
	isWasteful := dead >= s.opts.CollectMin && 100*dead >= percent*all ||
		g.deadRecordBytes >= int64(s.opts.CollectMin)*versionBytes && 100*g.deadRecordBytes >= int64(percent)*(g.records.bytes+int64(all)*versionBytes)
	if g.compaction == nil && isWasteful && s.reserveCopy(g, dead, all) {
		g.compaction = newCompaction(g)
		if all <= maxImmediateCopy && s.opts.copyStep == 0 {
			ts.reclaim(3*maxImmediateCopy, horizon)
			g = ts.gen.Load()
		}
	}
	return g.compaction != nil || g.nodes.needsRepack()
}

// reserveCopy reports whether the copy budget allows for a copy of g without
// its dead versions, and reduces the budget by the estimated size.
func (s *Store) reserveCopy(g *generation, dead, all int) bool {
	var m Memory
	m.add(g)
	need := m.Total() / int64(all) * int64(all-dead)
	need += need/4 + 8*int64(all) // tables that grow, and the references from the original to the copy
	if need > s.copyBudget {
		s.lacksBudget = true
		return false
	}
	s.copyBudget -= need
	return true
}

// eagerPercent replaces Options.CollectPercent while memory is short.
const eagerPercent = 10

// SetCopyBudget sets how many bytes further compactions may take; tenants whose
// copy does not fit have to wait. If isShort, tenants with fewer dead versions
// are compacted, too. It returns the size of the unfinished copies, and whether
// a compaction has been waiting for budget since the last call.
func (s *Store) SetCopyBudget(room int64, isShort bool) (taken int64, lacksBudget bool) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.copyBudget, s.lacksBudget = room, false
	st := s.state.Load()
	if isShort && len(s.reclaiming) == 0 {
		for ts := range st.tenants.all() {
			if s.startCompaction(ts, st.horizon, eagerPercent) {
				s.scheduleReclaim(ts)
			}
		}
	}
	for _, ts := range s.reclaiming {
		if h := ts.gen.Load().compaction; h != nil {
			taken += h.bytes()
		}
	}
	return taken, s.lacksBudget
}

// reclaim continues the tenant's compaction or, if there is none, repacks
// pages. It processes about n elements and reports whether work remains.
func (ts *tenantState) reclaim(n int, horizon uint64) (more bool) {
	g := ts.gen.Load()
	g.size = 0
	if g.compaction == nil {
		return g.nodes.repack(max(1, n/256), horizon)
	}
	if !g.compaction.step(n, horizon) {
		return true
	}
	g.compaction, g = nil, g.compaction.finish(horizon)
	ts.gen.Store(g)
	return g.nodes.needsRepack()
}

// trim removes the changes at or below the horizon.
func (g *generation) trim(horizon uint64) {
	g.log.trim(horizon, func(number uint64, c change) {
		g.countDead(c)
		g.size = 0
		if g.compaction != nil {
			g.compaction.noteTrimmed(number, c)
		}
	})
	g.timeline.trim(horizon) // second: a reader that misses a time must also fail to read its changes
}

// countDead counts the version that c, now at or below the horizon, has made
// unreadable.
func (g *generation) countDead(c change) {
	switch c.kind {
	case changeDelete:
		g.deadFacts++
	case changeRecord:
		if v := g.records.versions.at(c.ref); v.older != 0 || v.isDeletion {
			g.deadRecords++
			if v.older != 0 {
				g.deadRecordBytes += g.records.versions.at(v.older).bytes()
			}
		}
	}
}

// versions returns the number of tuple versions above the horizon. Unlike the
// number in memory, it is the same on every replica.
func (g *generation) versions() int { return int(g.facts.len()) - g.deadFacts }

// ensureRefs compacts the tenant at once if n more tuples might exceed the
// range of references.
func (ts *tenantState) ensureRefs(n int, horizon uint64) *generation {
	g := ts.gen.Load()
	if int(g.facts.len())+n > maxFacts || int(g.nodes.len())+2*n > maxNodes {
		g.compaction = nil
		g = g.rebuild(horizon)
		ts.gen.Store(g)
	}
	return g
}

// rebuild copies what a view at or above the horizon can see into a new
// generation.
func (g *generation) rebuild(horizon uint64) *generation {
	h := newCompaction(g)
	h.step(int(^uint(0)>>1), horizon)
	return h.finish(horizon)
}

// load adds a version that may have ended already. v.created is 0 if it is not
// above the horizon; older is the previous version of the tuple, 0 if there is
// none. Versions must be added in the order of their creation.
func (g *generation) load(v version, older uint32, deleted uint64) uint32 {
	if v.created != 0 {
		g.log.created(v.created, g.facts.len()+1)
	}
	ref, counters := g.addVersion(v, older)
	f := g.facts.at(ref)
	g.account(f, counters, 1, v.created)
	if deleted != 0 {
		g.end(ref, f, deleted)
		g.account(f, g.countersOf(f), -1, deleted)
	}
	return ref
}

// rebuildChanges fills the change log, which has only the creations so far.
func (g *generation) rebuildChanges(horizon uint64) {
	for _, c := range g.listChanges(horizon) {
		g.log.add(c)
	}
	g.log.floor = max(g.log.floor, horizon)
}

// listChanges derives the changes above the horizon from the versions, except
// creations.
func (g *generation) listChanges(horizon uint64) []change {
	var all []change
	for ref := uint32(1); ref <= g.facts.len(); ref++ {
		if d := g.deleted(g.facts.at(ref)); d > horizon {
			all = append(all, change{d, ref, changeDelete})
		}
	}
	for ref := uint32(1); ref <= g.records.versions.len(); ref++ {
		if v := g.records.versions.at(ref); v.created > horizon {
			all = append(all, change{v.created, ref, changeRecord})
		}
	}
	sortChanges(all)
	return all
}
