package store

import "sync/atomic"

// A tuple set with at least smallTupleSet postings has stored counters. For shorter sets, the counters are
// computed on demand.
const smallTupleSet = 8

// counters summarizes the tuple versions in one tuple set. Readers may only load the changed field, atomically.
type counters struct {
	// live is the number of versions that have not been deleted.
	live int32
	// expiring is the number of live versions that have an expiry.
	expiring int32
	// changed is the revision of the tuple set's newest change. It may be 0 if that change is at or below the
	// horizon.
	changed uint64
}

// tupleSetCounters returns the counters and the postings of one of obj's tuple sets.
func (g *generation) tupleSetCounters(obj ObjectID, key tupleSetKey) (counters, postings) {
	p, at := g.objects.at(obj)
	v := p.value(at, key)
	r := g.postings(p, v)
	if ref := g.countersAt(p, v); ref != 0 {
		return *g.counts.at(ref), r
	}
	return g.countTupleSet(r), r
}

// countersAt returns a reference to a tuple set's stored counters, or 0 if it has none. The tuple set is
// identified by its page and its value in that page.
func (g *generation) countersAt(p *page, v uint64) uint32 {
	switch {
	case v < isList:
		return 0
	case v < isBlock:
		return listHead(load(&p.body[uint32(v)])).counters()
	}
	return g.bigTupleSets.at(uint32(v)).counters
}

// countersOf returns references to the counters of ver's forward and reverse tuple sets, indexed by
// direction. A reference is 0 if that set has no stored counters.
func (g *generation) countersOf(ver *storedVersion) (refs [2]uint32) {
	for _, dir := range [...]direction{forward, reverse} {
		obj, key := ver.tupleSet(dir)
		p, at := g.objects.at(obj)
		refs[dir] = g.countersAt(p, p.value(at, key))
	}
	return refs
}

// countTupleSet computes a tuple set's counters by reading its tuple versions.
func (g *generation) countTupleSet(p postings) (c counters) {
	for i := range p.n {
		ver := g.versions.at(p.at(i).ref())
		meta := g.meta(ver)
		d := meta.deleted.Load()
		c.changed = max(c.changed, d)
		if d == 0 {
			c.live++
			if meta.expires != 0 {
				c.expiring++
			}
		}
	}
	if p.n > 0 {
		c.changed = max(c.changed, g.log.createdAt(p.at(p.n-1).ref()))
	}
	return c
}

// addCounters computes and stores the counters of a tuple set, and returns their reference.
func (g *generation) addCounters(p postings) (ref uint32) {
	ref, c := g.counts.next()
	*c = g.countTupleSet(p)
	g.counts.publish()
	return ref
}

// account updates all counters after ver was created or deleted at revision rev. delta is 1 for a creation
// and -1 for a deletion. The sets argument is the result of countersOf(ver).
func (g *generation) account(ver *storedVersion, sets [2]uint32, delta int, rev uint64) {
	meta := g.meta(ver)
	for _, ref := range sets {
		if ref == 0 {
			continue
		}
		c := g.counts.at(ref)
		c.live += int32(delta)
		if meta.expires != 0 {
			c.expiring += int32(delta)
		}
		if c.changed < rev {
			atomic.StoreUint64(&c.changed, rev)
		}
	}
	g.count(g.internTraits(g.traitsOf(ver)), g.internStat(ver.shape), int64(delta), rev)
}

// count updates the live tuple counts when a tuple is created (delta is 1) or deleted (delta is -1). Tuples
// are counted per class, per shape, per object type and per tenant. It also records that the shape and the
// tenant last changed at rev.
func (g *generation) count(class *traitCount, stat *shapeStat, delta int64, rev uint64) {
	g.steps++
	// Store the revision first, so that a reader that sees the new counts can tell that they are newer than
	// its view.
	storeMax(&stat.changed, rev)
	class.live.Add(delta)
	*stat.ofType += delta
	g.liveTuples += delta

	if class.traits.Expiring {
		stat.expiring.Add(delta)
	} else {
		switch stat.permanent.Add(delta) {
		case 0:
			g.indexShape(stat.shape, permanent, 0)
		case delta:
			g.indexShape(stat.shape, permanent, forever)
		}
	}

	storeMax(&g.changed, rev)
	if g.compaction != nil {
		g.compaction.noteChanged(stat.shape, rev)
	}
}

// tuples returns the number of tuples that have not been deleted, including expired tuples. Only the
// writer may call it.
func (g *generation) tuples() int64 { return g.liveTuples }
