package store

// A compaction copies a generation into a new one, leaving out the versions that no view at or
// above the horizon can see. Objects, caveats and rows that only those versions need are left out,
// too.
//
// A compaction works in steps, and the writer continues between them. Versions that are created in
// the meantime are appended to the original, so a later step copies them. When the writer deletes a
// version, it calls noteDeleted to update the copy. All methods require Store.writeMu.
type compaction struct {
	from, to *generation
	// creation is the position of createdAt's cursor, as a sequence number in from.log.creations.
	creation uint64
	// versions, objects and records map references in from to references in to. The value 0 means
	// that the element has not been copied. Each slab grows as the copy proceeds.
	versions, objects, records slab[uint32]
	// changes is the sequence number, in from.log.changes, of the next change to copy.
	changes uint64
}

func newCompaction(from *generation) *compaction {
	to := newGeneration(from.syms, from.floor)
	to.creator = from.creator
	return &compaction{from: from, to: to, changes: from.log.changes.first}
}

// step copies up to n tuple versions, record versions and changes, and reports whether the copy has
// caught up with the original.
func (h *compaction) step(n int, horizon uint64) (done bool) {
	for ; n > 0 && h.versions.len() < h.from.versions.len(); n-- {
		h.copyVersion(horizon)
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

// finish completes the copy and returns it, so that it can replace the original. Call it after step
// has returned true, before any further write.
func (h *compaction) finish(horizon uint64) *generation {
	to := h.to
	to.floor = horizon
	to.timeline.seconds = h.from.timeline.seconds.clone()
	for i := uint32(1); i <= h.from.shapes.len(); i++ {
		s := h.from.shapes.at(i)
		storeMax(&to.internStat(s.shape).changed, s.changed.Load())
	}
	storeMax(&to.changed, h.from.changed.Load())
	to.trim(horizon)
	return to
}

// copyVersion copies the next tuple version, unless it was deleted at or below the horizon.
func (h *compaction) copyVersion(horizon uint64) {
	ref, copied := h.versions.next()
	defer h.versions.publish()
	ver := h.from.versions.at(ref)
	meta := h.from.meta(ver)
	if hasEnded(meta, horizon) {
		return
	}
	v := versionData{object: h.copyObject(ver.object), subject: h.copyObject(ver.subject), shape: ver.shape, expires: meta.expires}
	v.caveat = h.to.internCaveat(h.from.caveat(meta.caveat))
	if created := h.createdAt(ref); created > horizon {
		v.created = created
	}
	*copied = h.to.load(v, h.copiedOlder(meta), meta.deleted.Load())
	h.to.chargeVersion(*copied, h.from.owners.ownerOf(ref))
	h.to.timeline.noteVersion(*copied, h.from.timeline.hourOf(ref))
}

// copiedOlder follows the chain of older versions that starts at meta. It returns the reference, in
// the new generation, of the first version that has been copied, or 0 if there is none. The chain
// can have gaps, because the horizon may rise while the compaction runs.
func (h *compaction) copiedOlder(meta *versionMeta) uint32 {
	for meta.older != 0 && *h.versions.at(meta.older) == 0 {
		meta = h.from.meta(h.from.versions.at(meta.older))
	}
	if meta.older == 0 {
		return 0
	}
	return *h.versions.at(meta.older)
}

// createdAt returns the revision that created the tuple version ref, or 0 if that revision has been
// trimmed from the change log. Calls must be in ascending order of ref.
func (h *compaction) createdAt(ref uint32) uint64 {
	creations := &h.from.log.creations
	i := int(max(h.creation, creations.first) - creations.first)
	for i < creations.n && creations.at(i).first <= ref {
		i++
	}
	h.creation = creations.first + uint64(i)
	if i == 0 {
		return 0
	}
	return creations.at(i - 1).rev
}

// copyObject returns the ID that obj has in the new generation. The first call for an object copies
// its name.
func (h *compaction) copyObject(obj ObjectID) ObjectID {
	for h.objects.len() < uint32(obj) {
		h.objects.next()
		h.objects.publish()
	}
	copied := h.objects.at(uint32(obj))
	if *copied == 0 {
		typ, id := h.from.objectName(obj)
		*copied = uint32(h.to.addObject(hashName(typ, id), typ, id))
	}
	return ObjectID(*copied)
}

// copyRecord copies the next record version if it is still needed. A version is not needed if it was
// superseded at or below the horizon, or within its own revision.
//
// A deletion at or below the horizon is needed only if an older version of its key was copied
// before the horizon rose. Without the deletion, that version would become visible again.
func (h *compaction) copyRecord(horizon uint64) {
	ref, copied := h.records.next()
	defer h.records.publish()
	versions := &h.from.records.versions
	v := versions.at(ref)
	if v.newer != 0 {
		if end := versions.at(v.newer).created; end <= horizon || end == v.created {
			return
		}
	}
	if v.created > horizon || !v.isDeletion || h.to.records.newest(v.key) != 0 {
		*copied = h.to.putRecord(recordVersion{key: v.key, value: v.value, created: v.created, isDeletion: v.isDeletion, owner: v.owner})
	}
	if *copied != 0 && v.created <= horizon {
		// An older version may have been copied before the horizon rose.
		h.to.creditRecord(*copied)
	}
}

// copyChange adds c to the new change log if the version that c refers to has been copied.
func (h *compaction) copyChange(c change) {
	c.ref = h.copyOf(c)
	if c.ref != 0 {
		h.to.log.add(c)
	}
}

// copyOf translates c.ref to a reference in the new generation. It returns 0 if the version has not
// been copied.
func (h *compaction) copyOf(c change) uint32 {
	numbers := &h.versions
	if c.kind == changeRecord {
		numbers = &h.records
	}
	if c.ref > numbers.len() {
		return 0
	}
	return *numbers.at(c.ref)
}

// noteDeleted repeats the deletion of a tuple version in the new generation, if the version has
// already been copied. The writer must call it for every version that it deletes.
func (h *compaction) noteDeleted(ref uint32, rev uint64) {
	if copied := h.copyOf(change{ref: ref, kind: changeDelete}); copied != 0 {
		ver := h.to.versions.at(copied)
		h.to.end(copied, ver, rev)
		h.to.account(ver, h.to.countersOf(ver), -1, rev)
	}
}

// noteTrimmed must be called for each change that is trimmed from the original's change log, with
// the change's sequence number. If the change has not been copied yet, it never will be, so
// noteTrimmed counts the version that it made obsolete as dead in the new generation.
func (h *compaction) noteTrimmed(number uint64, c change) {
	if number < h.changes {
		return
	}
	h.changes = number + 1
	c.ref = h.copyOf(c)
	if c.ref != 0 {
		h.to.countDead(c)
	}
}
