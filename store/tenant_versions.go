package store

import "sync/atomic"

// This file implements multi-version concurrency control (MVCC; see Bernstein and Goodman, "Multiversion
// Concurrency Control: Theory and Algorithms", 1983). A write never overwrites a tuple. It appends a new
// version and stamps the old version with the revision that ended it. Each reader picks the versions that
// were current at its own revision, so it sees a consistent snapshot without taking locks.
//
// A typical MVCC store keeps two timestamps in every version, like PostgreSQL's xmin and xmax. We avoid both
// for most tuples, which keeps a version at 16 bytes:
//
//   - Versions are appended in revision order, so their positions, called references, already order them by
//     creation. Opening a view translates its revision into a limit: the newest reference that existed at
//     that revision. The change log (changes.go) holds this mapping.
//   - The revision that ended a version is stored in a separate versionMeta, which is allocated only when
//     it is needed.
//
// A version is visible in a view if
//
//	reference <= view.limit && (deleted == 0 || deleted > view.rev)
//
// For example, suppose that four revisions change the viewers of doc:a. Revision 5 adds ann, revision 6 adds
// bob, revision 7 removes ann, and revision 8 adds her again. The store then holds three versions:
//
//	reference  tuple                  deleted  older
//	1          doc:a#viewer@user:ann  7        -
//	2          doc:a#viewer@user:bob  -        -
//	3          doc:a#viewer@user:ann  -        1
//
// The change log says that revisions 5, 6 and 8 began at references 1, 2 and 3. The views are:
//
//	revision  limit  visible references
//	5         1      1
//	6         2      1, 2
//	7         2      2
//	8         3      2, 3
//
// To look up ann at revision 7, find goes through her versions from newest to oldest. It skips version 3,
// which is above the limit. Version 1 was deleted at revision 7, so she is not a viewer. At revision 6, the
// same lookup returns version 1.
//
// Readers reach versions through tuple sets (index_page.go), whose postings hold the reference and a "marked" bit.
// The bit is set if the version has metadata, as versions 1 and 3 do. For an unmarked posting, such as bob's,
// comparing the reference with the limit is the whole visibility test, and the version is never loaded.
//
// Now let the single writer apply revision 9 while these views are in use. Each version that it appends is
// above their limits, and each deletion is stamped 9, which is after their revisions. So a reader gets the
// same result whether or not it observes any of these writes. Only when the whole log entry is applied does
// Store.Apply publish revision 9, with one atomic store. That is why a write becomes visible all at once.
//
// Old versions are eventually removed by a compaction. See compaction.go.

// A storedVersion is one version of one tuple. Writing a tuple creates a version, and deleting or
// overwriting the tuple ends that version. A version is live until it ends, even if it has expired.
// It is dead once it has ended at or below the horizon, because no new view can show it then.
//
// A version is identified by its reference, which is its position in generation.versions. References
// ascend in the order of creation. A view therefore needs to know only the newest reference that it
// may see, and versions need not store the revision that created them.
//
// The writer sets object, subject and shape before it publishes the reference, and never changes them.
type storedVersion struct {
	object  ObjectID
	subject ObjectID
	shape   ShapeID
	// meta is a reference into generation.metas, or 0 if the version has no metadata. Once set, it never
	// changes.
	meta atomic.Uint32
}

// versionMeta holds the metadata that most tuple versions do not need. A version's postings are marked if it
// has metadata, so readers know when to look here. Plain versions that are deleted in the same revision can
// share one versionMeta.
//
// Once a versionMeta is published, only its deleted field may change.
type versionMeta struct {
	// deleted is the revision that deleted or overwrote the version, or 0 while the version is live. It is
	// set at most once.
	deleted atomic.Uint64
	// expires is the expiry time in Unix nanoseconds, or 0 if the version does not expire.
	expires int64
	caveat  CaveatRef
	// older refers to the previous version of the same tuple, or is 0 if there is none.
	older uint32
}

// tupleSet returns the owner and key of ver's forward or reverse tuple set, depending on dir.
func (ver *storedVersion) tupleSet(dir direction) (obj ObjectID, key tupleSetKey) {
	if dir == forward {
		return ver.object, keyOf(ver.shape, forward)
	}
	return ver.subject, keyOf(ver.shape, reverse)
}

// A direction tells whether a tuple set is indexed by object or by subject.
type direction uint32

const (
	// A forward tuple set belongs to the object of its tuples and lists their subjects.
	forward direction = iota
	// A reverse tuple set belongs to the subject of its tuples and lists their objects.
	reverse
)

// noMeta is the empty metadata shared by all versions that have none. It must never be modified.
var noMeta versionMeta

// meta returns ver's metadata, or &noMeta if it has none.
func (g *generation) meta(ver *storedVersion) *versionMeta {
	if ref := ver.meta.Load(); ref != 0 {
		return g.metas.at(ref)
	}
	return &noMeta
}

// deleted returns the revision that deleted or overwrote ver, or 0 if ver is live.
func (g *generation) deleted(ver *storedVersion) uint64 { return g.meta(ver).deleted.Load() }

// hasEndedBy reports whether ver was deleted or overwritten at or before rev.
func (g *generation) hasEndedBy(ver *storedVersion, rev uint64) bool {
	d := g.deleted(ver)
	return d != 0 && d <= rev
}

// versionData describes a tuple version that is about to be stored.
type versionData struct {
	object, subject ObjectID
	shape           ShapeID
	caveat          CaveatRef
	expires         int64
	created         uint64
}

// A forward tuple set with at most maxScanned postings is searched linearly. Longer sets are searched through
// the pair index, generation.pairs.
const maxScanned = 48

func hashPair(object ObjectID, shape ShapeID, subject ObjectID) uint64 {
	return mix(mixSeed, uint64(object)<<32|uint64(subject), uint64(shape))
}

// newest returns a reference to a tuple's newest version, or 0 if there is none.
func (g *generation) newest(object ObjectID, shape ShapeID, subject ObjectID) uint32 {
	r := g.tupleSet(object, keyOf(shape, forward))
	return g.newestIn(&r, object, shape, subject)
}

// newestIn is like newest, for callers that have already looked up the tuple's forward tuple set p.
func (g *generation) newestIn(p *postings, object ObjectID, shape ShapeID, subject ObjectID) uint32 {
	if p.n > maxScanned {
		return g.pair(object, shape, subject)
	}
	for i := p.n - 1; i >= 0; i-- {
		if x := p.at(i); x.other() == subject {
			return x.ref()
		}
	}
	return 0
}

// pair looks up a tuple in the pair index and returns its newest version, or 0 if the tuple is not in the
// index.
func (g *generation) pair(object ObjectID, shape ShapeID, subject ObjectID) uint32 {
	p := g.pairs.probe(hashPair(object, shape, subject))
	for ref := p.next(); ref != 0; ref = p.next() {
		if ver := g.versions.at(ref); ver.object == object && ver.shape == shape && ver.subject == subject {
			return ref
		}
	}
	return 0
}

// addPair makes ref the newest version of its tuple in the pair index.
func (g *generation) addPair(ref uint32) {
	ver := g.versions.at(ref)
	h := hashPair(ver.object, ver.shape, ver.subject)
	if older := g.pair(ver.object, ver.shape, ver.subject); older != 0 {
		g.pairs.replace(h, older, ref)
	} else {
		g.pairs.insert(h, ref)
	}
}

// find looks up the version of a tuple that a view can see. The view is described by its limit and revision.
// find returns the version's reference and metadata, or a zero reference if the tuple is not visible. The
// last result counts the versions that were skipped because they are newer than the view.
func (g *generation) find(object ObjectID, shape ShapeID, subject ObjectID, limit uint32, rev uint64) (ref uint32, meta *versionMeta, later int) {
	if object == 0 || subject == 0 {
		return 0, nil, 0
	}
	p, at := g.objects.at(object)
	v := p.value(at, keyOf(shape, forward))
	// Most tuple sets have a single posting, which is stored inline in v.
	if v < isList {
		one := posting(v)
		if one.other() != subject {
			return 0, nil, 0
		}
		if !one.isMarked() && one.ref() <= limit {
			return one.ref(), &noMeta, 0
		}
	}
	r := g.postings(p, v)
	return g.findIn(&r, object, shape, subject, limit, rev)
}

// findIn is like find, for callers that have already looked up the tuple's forward tuple set p.
func (g *generation) findIn(
	p *postings, object ObjectID, shape ShapeID, subject ObjectID, limit uint32, rev uint64,
) (ref uint32, meta *versionMeta, later int) {
	if p.n > maxScanned {
		return g.findPair(g.pair(object, shape, subject), limit, rev)
	}

	for i := p.n - 1; i >= 0; i-- {
		y := p.at(i)
		if y.other() != subject {
			continue
		}
		if y.ref() > limit {
			later++
			continue
		}
		if !y.isMarked() {
			return y.ref(), &noMeta, later
		}

		// This is the newest version that the view may see. If it has ended, the tuple is not visible,
		// because every older version ended before this version was created.
		meta = g.meta(g.versions.at(y.ref()))
		if hasEnded(meta, rev) {
			return 0, nil, later
		}
		return y.ref(), meta, later
	}
	return 0, nil, later
}

// findPair does the work of find for a tuple in the pair index. It starts at the tuple's newest
// version and follows the links to older versions.
func (g *generation) findPair(newest uint32, limit uint32, rev uint64) (ref uint32, meta *versionMeta, later int) {
	for ref = newest; ref != 0; ref = meta.older {
		meta = g.meta(g.versions.at(ref))
		if ref > limit {
			later++
			continue
		}
		if hasEnded(meta, rev) {
			break
		}
		return ref, meta, later
	}
	return 0, nil, later
}

// hasEnded reports whether the version with this metadata was deleted or overwritten at or before rev.
func hasEnded(meta *versionMeta, rev uint64) bool {
	d := meta.deleted.Load()
	return d != 0 && d <= rev
}

// addVersion stores a live version and returns its reference. The second argument refers to the tuple's
// previous version, or is 0 if there is none. The caller must update the change log.
func (g *generation) addVersion(v versionData, older uint32) uint32 {
	ref, counters := g.linkVersion(v, older)
	g.account(g.versions.at(ref), counters, 1, v.created)
	g.indexVersion(ref, counters, v.created)
	g.noteParams(v.caveat, v.created)
	return ref
}

// endVersion marks a live version as deleted at revision rev. The caller must update the change log.
func (g *generation) endVersion(ref uint32, rev uint64) {
	ver := g.versions.at(ref)
	g.end(ref, ver, rev)
	counters := g.countersOf(ver)
	g.account(ver, counters, -1, rev)
	g.indexVersion(ref, counters, rev)
}

// linkVersion stores a version and adds it to its forward and reverse tuple sets. It returns references to
// the version and to the counters of those sets. The version is published before any index or tuple set
// refers to it.
func (g *generation) linkVersion(v versionData, older uint32) (ref uint32, counters [2]uint32) {
	metaRef := g.addMeta(v, older)
	ref, ver := g.versions.next()
	ver.object = v.object
	ver.subject = v.subject
	ver.shape = v.shape
	ver.meta.Store(metaRef)
	g.versions.publish()
	g.indexPairs(ver, ref)
	mark := posting(0)
	if metaRef != 0 {
		mark = marked
	}
	obj, key := ver.tupleSet(forward)
	counters[forward] = g.link(obj, key, posting(ver.subject)<<32|mark|posting(ref))
	obj, key = ver.tupleSet(reverse)
	counters[reverse] = g.link(obj, key, posting(ver.object)<<32|mark|posting(ref))
	return ref, counters
}

// indexPairs updates the pair index for a version that is about to be added to its forward tuple set. When a
// set is about to outgrow maxScanned, all its existing tuples are indexed too. This must happen before the
// set grows, because readers use the index as soon as they see a long set.
func (g *generation) indexPairs(ver *storedVersion, ref uint32) {
	obj, key := ver.tupleSet(forward)
	r := g.tupleSet(obj, key)
	if r.n < maxScanned {
		return
	}
	if r.n == maxScanned {
		for i := range r.n {
			g.addPair(r.at(i).ref())
		}
	}
	g.addPair(ref)
}

// addMeta stores the metadata of the version that will be added next, and returns its reference.
// It returns 0 if the version needs no metadata.
func (g *generation) addMeta(v versionData, older uint32) uint32 {
	if v.expires == 0 && v.caveat == 0 && older == 0 {
		return 0
	}
	if v.expires != 0 {
		g.expiries.add(g.versions.len()+1, v.expires)
	}
	ref, meta := g.metas.next()
	meta.expires = v.expires
	meta.caveat = v.caveat
	meta.older = older
	g.metas.publish()
	return ref
}

// create stores a live version and updates the counters and the change log. The second argument refers to the
// tuple's previous version, or is 0 if there is none.
func (g *generation) create(v versionData, older uint32) {
	g.log.created(v.created, g.versions.len()+1)
	g.addVersion(v, older)
}

// delete marks a live version as deleted at revision rev, and updates the counters and the change log.
func (g *generation) delete(ref uint32, rev uint64) {
	g.endVersion(ref, rev)
	g.log.add(change{rev: rev, ref: ref, kind: changeDelete})
	if g.compaction != nil {
		g.compaction.noteDeleted(ref, rev)
	}
}

// endedAt returns the reference of a versionMeta that records only a deletion at rev. Consecutive calls for
// the same revision share one versionMeta.
func (g *generation) endedAt(rev uint64) uint32 {
	if g.sharedEnd == 0 || g.metas.at(g.sharedEnd).deleted.Load() != rev {
		ref, meta := g.metas.next()
		meta.deleted.Store(rev)
		g.metas.publish()
		g.sharedEnd = ref
	}
	return g.sharedEnd
}

// end stamps ver with the revision that deleted it. ref must refer to ver. If the version had no metadata
// before, its two postings are marked as well.
func (g *generation) end(ref uint32, ver *storedVersion, rev uint64) {
	if metaRef := ver.meta.Load(); metaRef != 0 {
		g.metas.at(metaRef).deleted.Store(rev)
		return
	}
	ver.meta.Store(g.endedAt(rev))
	for _, dir := range [...]direction{forward, reverse} {
		obj, key := ver.tupleSet(dir)
		g.mark(obj, key, ref)
	}
}
