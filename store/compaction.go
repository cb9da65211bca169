package store

// This file reclaims the memory of old tuple versions. With MVCC (see tenant_versions.go), a deletion frees nothing,
// because views of earlier revisions still need the version. The version becomes dead when the horizon, the
// oldest revision at which a view can be opened, reaches the deletion. Even then we cannot remove it in
// place: readers take no locks, and a view that was opened earlier may still be reading it.
//
// Reclamation therefore has two parts.
//
// First, a compaction copies everything but the dead versions from the tenant's current generation into a new
// generation. It copies in short steps under the write lock, so writes continue in between. Readers and the
// writer keep using the old generation, and deletions of versions that have already been copied are applied
// to both. When the copy has caught up, one atomic store makes it the current generation. This is a
// replicating garbage collector (Nettles and O'Toole, "Real-Time Replication Garbage Collection", 1993).
//
// Second, the old generation must be freed, but only after its last reader has finished. Lock-free data
// structures usually solve this with epoch-based reclamation (Fraser, "Practical Lock-Freedom", 2004): each
// reader announces its epoch, and retired memory is freed when no reader remains in an old epoch. Here a
// generation plays the role of an epoch, and Go's garbage collector does the bookkeeping. A View points to
// its generation, which keeps the generation alive. So views need no Close method, but a forgotten view keeps
// a whole copy of its tenant in memory.
//
// For example, take these versions, and a reader that holds a view at revision 6:
//
//	reference  subject  created  deleted
//	1          ann      5        7
//	2          bob      6        -
//	3          ann      8        -
//
//  1. Revision 9 raises the horizon to 7. Version 1 is now dead, and we assume that this starts a compaction.
//  2. The first step drops version 1, and copies version 2 to reference 1 of the new generation.
//  3. Between two steps, revision 10 deletes bob and adds eve as version 4. Bob has already been copied, so
//     noteDeleted stamps his copy too. Eve needs no special handling, because the copy has not reached her
//     yet.
//  4. The next step copies versions 3 and 4, and the change log. The new generation replaces the old one.
//
// The new generation holds:
//
//	reference  subject  created  deleted
//	1          bob      <= 7     10
//	2          ann      8        -
//	3          eve      10       -
//
// Bob's version survives because views at revisions 7 to 9 can still be opened. The reader at revision 6
// still sees ann's first version in the old generation, which is freed after that reader drops its view.
//
// A compaction renumbers references and ObjectIDs, so these are meaningful only within one generation. It
// preserves the order of the versions and every query result, so each node compacts on its own schedule.
// compaction_schedule.go decides when to start, and runs the steps.

// A compaction copies a generation into a new one, leaving out the dead versions, which no new view can see.
// It also leaves out the objects, caveats and tuple sets that only dead versions use.
//
// A compaction works in steps, and the writer continues between them. Versions that are created in
// the meantime are appended to the original, so a later step copies them. When the writer deletes a
// version, it calls noteDeleted to update the copy. All methods require Store.writeMu.
type compaction struct {
	from, to *generation
	// creation is the position in from.log.creations that createdAt has reached, as a sequence number.
	creation uint64
	// These slabs translate references in the old generation to references in the new one. The value 0 means
	// that the element has not been copied. Each slab grows as the copy proceeds.
	versions, objects, records slab[uint32]
	// changes is the sequence number, in from.log.changes, of the next change to copy.
	changes uint64
	// shapes is the number of elements of from.shapes that have been copied.
	shapes uint32
	// work counts the elements copied so far. A long name or context counts as several elements.
	work int
}

// bytesPerElement converts the length of a string into units of compaction work. Copying this many bytes
// takes about as long as copying one element.
const bytesPerElement = 256

func newCompaction(from *generation) *compaction {
	to := newGeneration(from.syms, from.floor)
	return &compaction{from: from, to: to, changes: from.log.changes.first}
}

// step copies about n shapes, tuple versions, record versions and changes, and reports whether the copy
// has caught up with the original.
func (cp *compaction) step(n int, horizon uint64) (done bool) {
	log := &cp.from.log.changes
	for start := cp.work; cp.work-start < n; cp.work++ {
		switch {
		case cp.shapes < cp.from.shapes.len():
			cp.shapes++
			s := cp.from.shapes.at(cp.shapes)
			cp.noteChanged(s.shape, s.changed.Load())
		case cp.versions.len() < cp.from.versions.len():
			cp.copyVersion(horizon)
		case cp.records.len() < cp.from.records.versions.len():
			cp.copyRecord(horizon)
		case cp.changes < log.first+uint64(log.n):
			cp.copyChange(log.at(int(cp.changes - log.first)))
			cp.changes++
		default:
			return true
		}
	}
	return false
}

// noteChanged records in the new generation that a tuple with the given shape has changed at rev. The
// writer must call it for every change, because the tuple's version may never be copied.
func (cp *compaction) noteChanged(shape ShapeID, rev uint64) {
	storeMax(&cp.to.internStat(shape).changed, rev)
}

// finish completes the copy and returns it, so that it can replace the original. Call it after step
// has returned true, before any further write.
func (cp *compaction) finish(horizon uint64) *generation {
	to := cp.to
	to.floor = horizon
	to.timeline.seconds = cp.from.timeline.seconds.clone()
	to.scanCredit = cp.from.scanCredit
	storeMax(&to.changed, cp.from.changed.Load())
	to.trim(horizon)
	return to
}

// copyVersion copies the next tuple version, unless it was deleted at or below the horizon.
func (cp *compaction) copyVersion(horizon uint64) {
	ref, copied := cp.versions.next()
	defer cp.versions.publish()

	ver := cp.from.versions.at(ref)
	meta := cp.from.meta(ver)

	// Grow the object map before skipping a dead version. This spreads the growth over many steps, and keeps
	// each step short.
	for cp.objects.len() < uint32(max(ver.object, ver.subject)) {
		cp.objects.next()
		cp.objects.publish()
	}
	if hasEnded(meta, horizon) {
		return
	}

	v := versionData{object: cp.copyObject(ver.object), subject: cp.copyObject(ver.subject), shape: ver.shape, expires: meta.expires}
	caveat, context := cp.from.caveat(meta.caveat)
	v.caveat = cp.to.internCaveat(caveat, context)
	cp.work += len(context) / bytesPerElement
	if created := cp.createdAt(ref); created > horizon {
		v.created = created
	}

	*copied = cp.to.load(v, cp.copiedOlder(&v, meta), meta.deleted.Load())
	cp.to.chargeVersion(*copied, cp.from.owners.ownerOf(ref))
	cp.to.timeline.noteVersion(*copied, cp.from.timeline.hourOf(ref))
}

// copiedOlder finds the previous version of v's tuple in the new generation, and returns its reference, or 0
// if there is none. meta is v's metadata in the old generation.
//
// Translating meta.older would not be enough. If the horizon rises during a compaction, v's direct
// predecessor may be dropped after an even older version has been copied.
func (cp *compaction) copiedOlder(v *versionData, meta *versionMeta) uint32 {
	if meta.older == 0 {
		return 0
	}
	return cp.to.newest(v.object, v.shape, v.subject)
}

// createdAt returns the revision that created the tuple version ref, or 0 if that revision has been
// trimmed from the change log. Calls must be in ascending order of ref.
func (cp *compaction) createdAt(ref uint32) uint64 {
	creations := &cp.from.log.creations
	i := int(max(cp.creation, creations.first) - creations.first)
	for i < creations.n && creations.at(i).first <= ref {
		i++
	}
	cp.creation = creations.first + uint64(i)
	if i == 0 {
		return 0
	}
	return creations.at(i - 1).rev
}

// copyObject returns the ID that obj has in the new generation. The first call for an object copies
// its name.
func (cp *compaction) copyObject(obj ObjectID) ObjectID {
	copied := cp.objects.at(uint32(obj))
	if *copied == 0 {
		typ, id := cp.from.objectName(obj)
		*copied = uint32(cp.to.addObject(hashName(typ, id), typ, id))
		cp.work += len(id) / bytesPerElement
	}
	return ObjectID(*copied)
}

// copyRecord copies the next record version if it is still needed. A version is not needed if it was
// superseded at or below the horizon, or within its own revision.
//
// A deletion at or below the horizon is normally dropped. But if an older version of its key was copied
// before the horizon rose, the deletion must be copied too, or that version would become visible again.
func (cp *compaction) copyRecord(horizon uint64) {
	ref, copied := cp.records.next()
	defer cp.records.publish()
	versions := &cp.from.records.versions
	v := versions.at(ref)
	if v.newer != 0 {
		if end := versions.at(v.newer).created; end <= horizon || end == v.created {
			return
		}
	}
	if v.created > horizon || !v.isDeletion || cp.to.records.newest(v.key) != 0 {
		*copied = cp.to.putRecord(recordVersion{key: v.key, value: v.value, created: v.created, isDeletion: v.isDeletion, owner: v.owner})
	}
	if *copied != 0 && v.created <= horizon {
		// If the horizon rose during the compaction, an older version of this record may have been copied
		// too. Count that version as dead.
		cp.to.creditRecord(*copied)
	}
}

// copyChange adds c to the new change log if the version that c refers to has been copied.
func (cp *compaction) copyChange(c change) {
	c.ref = cp.copyOf(c)
	if c.ref != 0 {
		cp.to.log.add(c)
	}
}

// copyOf translates c.ref to a reference in the new generation. It returns 0 if the version has not
// been copied.
func (cp *compaction) copyOf(c change) uint32 {
	numbers := &cp.versions
	if c.kind == changeRecord {
		numbers = &cp.records
	}
	if c.ref > numbers.len() {
		return 0
	}
	return *numbers.at(c.ref)
}

// noteDeleted applies the deletion of a tuple version to the new generation too, if the version has already
// been copied. The writer must call it for every version that it deletes.
func (cp *compaction) noteDeleted(ref uint32, rev uint64) {
	if copied := cp.copyOf(change{ref: ref, kind: changeDelete}); copied != 0 {
		cp.to.endVersion(copied, rev)
	}
}

// noteTrimmed must be called for each change that is trimmed from the old change log, with the change's
// sequence number. It keeps the new generation's count of dead versions correct. Normally the new generation
// counts a dead version when it trims its own copy of the change. If the change was never copied, noteTrimmed
// counts the version instead.
func (cp *compaction) noteTrimmed(number uint64, c change) {
	if number < cp.changes {
		return
	}
	cp.changes = number + 1
	c.ref = cp.copyOf(c)
	if c.ref != 0 {
		cp.to.countDead(c)
	}
}
