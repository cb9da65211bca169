package store

// compaction copies a generation without the versions that no view at or above
// the horizon can see, and without the nodes, caveats and rows that only those
// need. It works in steps, between which the writer continues: new versions are
// appended behind the copied ones and copied later; for versions that end, the
// writer calls noteDeleted. Writer only.
type compaction struct {
	from, to *generation
	creation uint64 // number of the first creation whose facts have not been copied
	// References in to, by reference in from; 0 = not copied. They cover what
	// has been processed so far.
	facts, nodes, records slab[uint32]
	changes               uint64 // number of the next change to copy
}

func newCompaction(from *generation) *compaction {
	return &compaction{from: from, to: newGeneration(from.syms, from.floor), changes: from.log.changes.first}
}

// step copies up to n elements and reports whether all are copied.
func (h *compaction) step(n int, horizon uint64) (done bool) {
	for ; n > 0 && h.facts.len() < h.from.facts.len(); n-- {
		h.copyFact(horizon)
	}
	for ; n > 0 && h.records.len() < h.from.records.versions.len(); n-- {
		h.copyRecord(horizon)
	}
	log := &h.from.log.changes
	for ; n > 0 && h.changes < log.first+uint64(log.n); n-- {
		h.copyChange(log.at(int(h.changes - log.first)))
		h.changes++
	}
	return n > 0
}

// finish completes the copy, which may then replace the original.
func (h *compaction) finish(horizon uint64) *generation {
	to := h.to
	to.floor, to.timeline.seconds = horizon, h.from.timeline.seconds.clone()
	for i := uint32(1); i <= h.from.shapes.len(); i++ {
		s := h.from.shapes.at(i)
		storeMax(&to.internStat(s.shape).changed, s.changed.Load())
	}
	storeMax(&to.changed, h.from.changed.Load())
	to.trim(horizon)
	return to
}

func (h *compaction) copyFact(horizon uint64) {
	ref, as := h.facts.next()
	defer h.facts.publish()
	f := h.from.facts.at(ref)
	x := h.from.extra(f)
	if hasEnded(x, horizon) {
		return
	}
	v := version{object: h.node(f.object), subject: h.node(f.subject), shape: f.shape, expires: x.expires}
	v.caveat = h.to.internCaveat(h.from.caveat(x.caveat))
	if created := h.createdAt(ref); created > horizon {
		v.created = created
	}
	*as = h.to.load(v, h.copiedOlder(x), x.deleted.Load())
	h.to.timeline.noteFact(*as, h.from.timeline.hourOf(ref))
}

// copiedOlder returns the newest copied version before x. Versions between the
// two may be missing, because the horizon has moved since the older one was
// copied.
func (h *compaction) copiedOlder(x *versionMeta) uint32 {
	for x.older != 0 && *h.facts.at(x.older) == 0 {
		x = h.from.extra(h.from.facts.at(x.older))
	}
	if x.older == 0 {
		return 0
	}
	return *h.facts.at(x.older)
}

// createdAt returns the revision that created a fact, 0 if it is not above the
// floor.
func (h *compaction) createdAt(ref uint32) uint64 {
	creations := &h.from.log.creations
	i := int(max(h.creation, creations.first) - creations.first)
	for i < creations.n && creations.at(i).first <= ref {
		i++
	}
	if h.creation = creations.first + uint64(i); i == 0 {
		return 0
	}
	return creations.at(i - 1).rev
}

// node returns the copy of n. It is created when the first fact needs it.
func (h *compaction) node(n ObjectID) ObjectID {
	for h.nodes.len() < uint32(n) {
		h.nodes.next()
		h.nodes.publish()
	}
	as := h.nodes.at(uint32(n))
	if *as == 0 {
		typ, id := h.from.nodeName(n)
		*as = uint32(h.to.addNode(hashNode(typ, id), typ, id))
	}
	return ObjectID(*as)
}

// copyRecord copies a record version that a view can see. It also copies
// deletions above the horizon, and those below it whose key has an older copied
// version: the horizon has moved since, and the older version would become
// visible again. Of several versions at one revision only the last is copied.
func (h *compaction) copyRecord(horizon uint64) {
	ref, as := h.records.next()
	defer h.records.publish()
	versions := &h.from.records.versions
	v := versions.at(ref)
	if v.newer != 0 {
		if end := versions.at(v.newer).created; end <= horizon || end == v.created {
			return
		}
	}
	if v.created > horizon || !v.isDeletion || h.to.records.newest(v.key) != 0 {
		*as = h.to.records.put(recordVersion{key: v.key, value: v.value, created: v.created, isDeletion: v.isDeletion})
	}
}

func (h *compaction) copyChange(c change) {
	if c.ref = h.copyOf(c); c.ref != 0 {
		h.to.log.add(c)
	}
}

// copyOf returns the reference in to of the version that c is about, 0 if it
// has not been copied.
func (h *compaction) copyOf(c change) uint32 {
	numbers := &h.facts
	if c.kind == changeRecord {
		numbers = &h.records
	}
	if c.ref > numbers.len() {
		return 0
	}
	return *numbers.at(c.ref)
}

// noteDeleted must be called for each version that the writer ends.
func (h *compaction) noteDeleted(ref uint32, rev uint64) {
	if as := h.copyOf(change{ref: ref, kind: changeDelete}); as != 0 {
		f := h.to.facts.at(as)
		h.to.end(as, f, rev)
		h.to.account(f, h.to.countersOf(f), -1, rev)
	}
}

// noteTrimmed must be called for each change that leaves the change log. If c
// has not been copied yet, it is skipped.
func (h *compaction) noteTrimmed(number uint64, c change) {
	if number < h.changes {
		return
	}
	h.changes = number + 1
	if c.ref = h.copyOf(c); c.ref != 0 {
		h.to.countDead(c)
	}
}
