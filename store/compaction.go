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
	// shapes is the number of elements of from.shapes that have been copied.
	shapes uint32
	// work counts the copied elements. Long names and contexts count as several.
	work int
}

// bytesPerElement is the length of the text that takes about as long to copy as one element.
const bytesPerElement = 256

func newCompaction(from *generation) *compaction {
	to := newGeneration(from.syms, from.floor)
	return &compaction{from: from, to: to, changes: from.log.changes.first}
}

// step copies about n shapes, tuple versions, record versions and changes, and reports whether the copy
// has caught up with the original.
func (h *compaction) step(n int, horizon uint64) (done bool) {
	log := &h.from.log.changes
	for start := h.work; h.work-start < n; h.work++ {
		switch {
		case h.shapes < h.from.shapes.len():
			h.shapes++
			s := h.from.shapes.at(h.shapes)
			h.noteChanged(s.shape, s.changed.Load())
		case h.versions.len() < h.from.versions.len():
			h.copyVersion(horizon)
		case h.records.len() < h.from.records.versions.len():
			h.copyRecord(horizon)
		case h.changes < log.first+uint64(log.n):
			h.copyChange(log.at(int(h.changes - log.first)))
			h.changes++
		default:
			return true
		}
	}
	return false
}

// noteChanged records in the new generation that a tuple with the given shape has changed at rev. The
// writer must call it for every change, because the tuple's version may never be copied.
func (h *compaction) noteChanged(shape ShapeID, rev uint64) {
	storeMax(&h.to.internStat(shape).changed, rev)
}

// finish completes the copy and returns it, so that it can replace the original. Call it after step
// has returned true, before any further write.
func (h *compaction) finish(horizon uint64) *generation {
	to := h.to
	to.floor = horizon
	to.timeline.seconds = h.from.timeline.seconds.clone()
	to.scanCredit = h.from.scanCredit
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
	// The map of objects also grows for dead versions, so that no single step has to extend it far.
	for h.objects.len() < uint32(max(ver.object, ver.subject)) {
		h.objects.next()
		h.objects.publish()
	}
	if hasEnded(meta, horizon) {
		return
	}
	v := versionData{object: h.copyObject(ver.object), subject: h.copyObject(ver.subject), shape: ver.shape, expires: meta.expires}
	caveat, context := h.from.caveat(meta.caveat)
	v.caveat = h.to.internCaveat(caveat, context)
	h.work += len(context) / bytesPerElement
	if created := h.createdAt(ref); created > horizon {
		v.created = created
	}
	*copied = h.to.load(v, h.copiedOlder(&v, meta), meta.deleted.Load())
	h.to.chargeVersion(*copied, h.from.owners.ownerOf(ref))
	h.to.timeline.noteVersion(*copied, h.from.timeline.hourOf(ref))
}

// copiedOlder returns the reference, in the new generation, of the version that precedes v, or 0 if
// there is none. meta is the metadata of the original of v. The original's predecessor may have been
// left out although an even older version was copied, because the horizon may rise in between.
func (h *compaction) copiedOlder(v *versionData, meta *versionMeta) uint32 {
	if meta.older == 0 {
		return 0
	}
	return h.to.newest(v.object, v.shape, v.subject)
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
	copied := h.objects.at(uint32(obj))
	if *copied == 0 {
		typ, id := h.from.objectName(obj)
		*copied = uint32(h.to.addObject(hashName(typ, id), typ, id))
		h.work += len(id) / bytesPerElement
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
		h.to.endVersion(copied, rev)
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
