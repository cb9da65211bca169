package store

import (
	"math"
	"slices"
)

// This file maintains the live index, generation.live. The writer uses it to find the tuples that match a
// filter, such as a precondition's, without reading deleted versions, expired tuples or unrelated tuple sets.
// All tenants wait while a command is applied, so that work must not grow with a tenant's history.
//
// The index is an augmented search tree, like an interval tree (Cormen et al., "Introduction to Algorithms",
// chapter "Augmenting Data Structures"). Each key stands for a small group of tuples, and its value is the
// latest expiry among the group's live tuples. Each tree node also stores the maximum value in its subtree
// (see container_max_tree.go), so a search skips every subtree in which all tuples have expired.
//
// For example, suppose that the tuple set of group:eng#member has 100 postings. It is divided into segments
// of 32 postings:
//
//	segment  postings  tuples                        value in the index
//	0        0-31      all deleted                   no key
//	1        32-63     the last expires at 10:00     10:00
//	2        64-95     at least one never expires    forever
//	3        96-99     (the segment is incomplete)   no key
//
// At 11:00, a precondition requires that the group has a member. The search first reads the four postings of
// the incomplete segment. If none of them is live and unexpired, it searches the tree for this tuple set's
// keys with a value after 11:00, and finds only segment 2. It never reads segments 0 and 1, and each segment
// that the tree returns contains at least one match.
//
// The index stores expiry times and not whether a tuple has expired, so it needs no update when time passes
// or a clock is corrected. Its keys differ between nodes, because compactions shift the segments, but
// searches find the same tuples on every node.
//
// Other kinds of keys serve filters without IDs, and objects with many tuple sets. index_key.go lists them,
// and index_live_search.go implements the search.

const (
	// segmentLen is the number of postings in a segment. The live index divides tuple sets into segments, and
	// has one key per segment.
	segmentLen = 32
	// runLen is the number of consecutive tuple versions in a run. For expiring tuples, the live index has
	// one key per run and shape.
	runLen = 128
	// A search scans an object's first scannedTupleSets tuple sets directly. Any later ones are called
	// overflow tuple sets, and are found through the index.
	scannedTupleSets = 32
	// forever is the expiry that the index uses for a tuple that never expires.
	forever = math.MaxInt64
)

// expiryOf returns the expiry in meta, or forever if it has none.
func expiryOf(meta *versionMeta) int64 {
	if meta.expires == 0 {
		return forever
	}
	return meta.expires
}

// liveUntil returns the time at which the version ref expires, or 0 if it has been deleted.
func (g *generation) liveUntil(ref uint32) int64 {
	g.steps++
	meta := g.meta(g.versions.at(ref))
	if meta.deleted.Load() != 0 {
		return 0
	}
	return expiryOf(meta)
}

// segmentUntil returns the latest expiry among the live tuples in one segment of a tuple set, or 0 if all are
// deleted. It stops early when it finds an expiry >= enough.
func (g *generation) segmentUntil(set *postings, segment int32, enough int64) (until int64) {
	first := segment * segmentLen
	for i := min(first+segmentLen, set.n) - 1; i >= first && until < enough; i-- {
		x := set.at(i)
		if !x.isMarked() {
			return forever
		}
		until = max(until, g.liveUntil(x.ref()))
	}
	return until
}

// setAll sets the live index entry for p to the given expiry, in each of the sort orders.
func (g *generation) setAll(orders []keyOrder, p pattern, suffix uint32, until int64) {
	for i := range orders {
		g.live.set(orders[i].key(&p, suffix), until)
	}
}

// indexVersion updates the live index after a tuple version was created or deleted. rev is the revision of
// the change, and may be 0 if it is at or below the horizon. The counters argument is the result of
// countersOf for the version.
func (g *generation) indexVersion(ref uint32, counters [2]uint32, rev uint64) {
	ver := g.versions.at(ref)
	var isOverflow [2]bool
	for _, dir := range [...]direction{forward, reverse} {
		obj, key := ver.tupleSet(dir)
		p, at := g.objects.at(obj)
		isOverflow[dir] = p.isOverflow(at, key)
		// Only overflow sets and sets with a full segment need indexing. A set without counters is too short
		// to fill a segment.
		if isOverflow[dir] || counters[dir] != 0 {
			set := g.postings(p, p.value(at, key))
			g.indexPosting(ref, &set, dir, isOverflow[dir])
		}
	}

	if isOverflow[forward] {
		g.indexChange(ver.object, ver.shape, rev)
	}
	if isOverflow[forward] && isOverflow[reverse] {
		g.indexPair(ref)
	}

	// Expiring tuples are indexed by run, and only once the run is complete.
	meta := g.meta(ver)
	run := (ref - 1) / runLen
	switch isDeleted := meta.deleted.Load() != 0; {
	case !isDeleted && ref%runLen == 0:
		g.indexRun(run)
	case isDeleted && meta.expires != 0 && run < g.versions.len()/runLen:
		until := g.runUntil(ver.shape, run, meta.expires)
		if until < meta.expires {
			g.indexShape(ver.shape, run+1, until)
		}
	}
}

// indexPosting updates the live index after the version ref was added to or deleted from a tuple set. Only
// the segment that contains ref is affected. Incomplete segments are indexed only in overflow tuple sets.
func (g *generation) indexPosting(ref uint32, set *postings, dir direction, isOverflow bool) {
	meta := g.meta(g.versions.at(ref))
	if meta.deleted.Load() == 0 {
		last := set.n - 1
		// An unmarked posting is live and never expires. If the previous posting in this segment is unmarked,
		// the segment's entry is already "forever" and needs no update.
		isKnown := last%segmentLen > 0 && !set.at(last-1).isMarked()
		if (isOverflow && !isKnown) || (!isOverflow && set.n%segmentLen == 0) {
			g.indexSegment(set, dir, isOverflow, last/segmentLen)
		}
		return
	}
	segment := set.indexOf(ref) / segmentLen
	hasKey := isOverflow || segment < set.n/segmentLen
	if hasKey && g.segmentUntil(set, segment, expiryOf(meta)) < expiryOf(meta) {
		g.indexSegment(set, dir, isOverflow, segment)
	}
}

// indexSegment recomputes the index entries for one segment of a tuple set.
func (g *generation) indexSegment(set *postings, dir direction, isOverflow bool, segment int32) {
	until := g.segmentUntil(set, segment, forever)
	first := set.at(segment * segmentLen).ref()
	ver := g.versions.at(first)
	if isOverflow {
		g.setAll(tupleSetOrders[dir], g.patternOf(ver.shape, ver.object, ver.subject), first, until)
		return
	}
	obj, key := ver.tupleSet(dir)
	g.live.set(treeKey{uint32(keyLongTupleSet), uint32(obj), uint32(key), uint32(segment)}, until)
}

// indexPair updates the pairOrders entries for a version. Its forward and reverse tuple sets must both be
// overflow sets.
func (g *generation) indexPair(ref uint32) {
	ver := g.versions.at(ref)
	g.setAll(pairOrders, g.patternOf(ver.shape, ver.object, ver.subject), ref, g.liveUntil(ref))
}

func changedKey(object ObjectID, relation Sym) treeKey {
	return treeKey{uint32(keyChanged), uint32(object), uint32(relation)}
}

// indexChange records that a forward overflow tuple set has changed at rev.
func (g *generation) indexChange(object ObjectID, shape ShapeID, rev uint64) {
	key := changedKey(object, g.syms.Shape(shape).Relation)
	if g.live.get(key) < int64(rev) {
		g.live.set(key, int64(rev))
	}
}

// permanent is the group number that indexShape uses for tuples without an expiry.
const permanent = 0

// indexShape sets the latest expiry for a group of tuples that have the same shape. Group 0 holds the tuples
// that never expire. Group n+1 holds the expiring tuples in run n.
func (g *generation) indexShape(id ShapeID, group uint32, until int64) {
	g.setAll(shapeOrders, g.patternOf(id, 0, 0), shapeSuffix(g.syms.Shape(id), group), until)
}

// shapeSuffix returns the key suffix for a group of tuples (see indexShape). The shapes for "user" and
// "user:*" have the same pattern, so the lowest bit of the suffix tells them apart.
func shapeSuffix(sh Shape, group uint32) uint32 {
	return group<<1 | uint32(boolByte(sh.SubjectRelation == SymWildcard))
}

// runUntil returns the latest expiry among a complete run's live versions with the given shape. It returns 0
// if none of them expires. It stops early when it finds an expiry >= enough.
func (g *generation) runUntil(shape ShapeID, run uint32, enough int64) (until int64) {
	for ref := (run + 1) * runLen; ref > run*runLen && until < enough; ref-- {
		g.steps++
		ver := g.versions.at(ref)
		if ver.shape == shape {
			until = max(until, g.liveExpiry(ver))
		}
	}
	return until
}

// liveExpiry returns the expiry of ver, or 0 if it has none or has been deleted.
func (g *generation) liveExpiry(ver *storedVersion) int64 {
	meta := g.meta(ver)
	if meta.deleted.Load() != 0 {
		return 0
	}
	return meta.expires
}

// indexRun adds the expiring tuples of a complete run of versions to the live index.
func (g *generation) indexRun(run uint32) {
	// untils[i] is the latest expiry of the tuples with the shape shapes[i].
	shapes := make([]ShapeID, 0, runLen)
	var untils [runLen]int64
	for ref := run*runLen + 1; ref <= (run+1)*runLen; ref++ {
		ver := g.versions.at(ref)
		expires := g.liveExpiry(ver)
		if expires == 0 {
			continue
		}

		i := slices.Index(shapes, ver.shape)
		if i < 0 {
			i = len(shapes)
			shapes = append(shapes, ver.shape)
		}
		untils[i] = max(untils[i], expires)
	}

	for i, shape := range shapes {
		g.indexShape(shape, run+1, untils[i])
	}
}

// buildLiveIndex completes the live index of a restored generation. The tuple sets must already be built. The
// index must be empty except for the entries of non-expiring shapes, which generation.count adds.
func (g *generation) buildLiveIndex() {
	for run := range g.versions.len() / runLen {
		g.indexRun(run)
	}
	for obj := ObjectID(1); obj <= ObjectID(g.objects.len()); obj++ {
		p, at := g.objects.at(obj)
		position := 0
		p.tupleSets(at, func(key tupleSetKey, value *uint64) {
			if position >= scannedTupleSets || *value >= isList {
				g.indexTupleSet(obj, key, g.postings(p, *value), position >= scannedTupleSets)
			}
			position++
		})
	}
}

// indexTupleSet adds one of obj's tuple sets to the live index.
func (g *generation) indexTupleSet(obj ObjectID, key tupleSetKey, set postings, isOverflow bool) {
	segments := set.n / segmentLen
	if isOverflow && set.n%segmentLen > 0 {
		segments++
	}
	for segment := range segments {
		g.indexSegment(&set, key.dir(), isOverflow, segment)
	}

	if !isOverflow || key.dir() == reverse {
		return
	}
	c, _ := g.tupleSetCounters(obj, key)
	g.indexChange(obj, key.shape(), c.changed)

	for i := range set.n {
		p, at := g.objects.at(set.at(i).other())
		if p.isOverflow(at, keyOf(key.shape(), reverse)) {
			g.indexPair(set.at(i).ref())
		}
	}
}
