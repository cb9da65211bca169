package store

import (
	"iter"

	"github.com/pemba-authz/pemba/tuple"
)

// isIndexed reports whether a liveSearch can evaluate f. All valid precondition filters qualify; see
// tuple.Filter.ValidatePrecondition.
func isIndexed(f *tuple.Filter) bool {
	hasValidObject := f.IDPrefix == "" && (f.Type != "" || (f.ID == "" && f.SubjectID != ""))
	hasValidSubject := f.SubjectRelation != tuple.Wildcard && (f.SubjectType != "" || (f.SubjectID == "" && f.SubjectRelation == ""))
	return hasValidObject && hasValidSubject
}

// A liveSearch uses the live index to find the tuples that match a filter and expire after a given time. Only
// the writer may use it, and tuples must not change during a search.
//
// A search takes logarithmic time per result, plus a bounded overhead. For each ID in the filter, it scans
// one segment in each of at most scannedTupleSets tuple sets.
type liveSearch struct {
	g               *generation
	shapes          shapeFilter
	object, subject ObjectID
	// The search skips tuples that expire at or before this time, in Unix nanoseconds. If it is 0, no tuples
	// are skipped.
	after int64
}

// searchLive prepares a search. isIndexed must be true for f. ok is false if f has an unknown name or
// ID, and therefore matches nothing.
func (g *generation) searchLive(f *tuple.Filter, after int64) (s liveSearch, ok bool) {
	g.steps++
	s = liveSearch{g: g, after: after}
	s.shapes, ok = g.shapeFilter(*f)
	if ok && f.ID != "" {
		s.object = g.lookupObject(s.shapes.typ, f.ID)
		ok = s.object != 0
	}
	if ok && f.SubjectID != "" {
		s.subject = g.lookupObject(s.shapes.subjectType, f.SubjectID)
		ok = s.subject != 0
	}
	return s, ok
}

// hasLive reports whether f matches a live, unexpired tuple. The filter must satisfy isIndexed.
func (g *generation) hasLive(f *tuple.Filter, now int64) bool {
	s, ok := g.searchLive(f, now)
	switch {
	case !ok:
		return false
	case s.object == 0 && s.subject == 0:
		return s.hasShape()
	case s.object != 0 && s.subject != 0 && f.Relation != "" && f.SubjectRelation != "":
		id := g.syms.LookupShape(s.shapes.shapeOfKey(f.SubjectID))
		return id != 0 && s.pairRef(id) != 0
	}
	return !s.each(func(uint32) bool { return false })
}

// liveRefs yields the live tuple versions that match f and expire after the given time. The order differs
// between nodes. The filter must satisfy isIndexed, and must specify an object ID or a subject ID.
func (g *generation) liveRefs(f *tuple.Filter, after int64) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		if s, ok := g.searchLive(f, after); ok {
			s.each(yield)
		}
	}
}

// isWanted reports whether a version is live and has not expired at the search's time. A live tuple without
// an expiry always qualifies.
func (s *liveSearch) isWanted(ref uint32) bool { return s.g.liveUntil(ref) > s.after }

// eachKey calls yield with the suffix of each matching index key. It skips keys whose tuples have all
// expired. Like the other iteration methods, it stops and returns false as soon as yield returns false.
func (s *liveSearch) eachKey(orders []keyOrder, yield func(suffix uint32) bool) bool {
	p := pattern{
		partObject:          uint32(s.object),
		partSubject:         uint32(s.subject),
		partType:            uint32(s.shapes.typ),
		partRelation:        uint32(s.shapes.relation),
		partSubjectType:     uint32(s.shapes.subjectType),
		partSubjectRelation: uint32(s.shapes.subjectRelation),
	}
	if s.shapes.noUsersets {
		p[partSubjectRelation] = uint32(SymWildcard)
	}
	return s.g.live.each(prefixOf(orders, &p), s.after, func(n *treeNode) bool { return yield(n.key.suffix()) })
}

// hasShape reports whether any tuple matches a search that specifies no object ID or subject ID.
func (s *liveSearch) hasShape() bool {
	g := s.g
	if !s.eachKey(shapeOrders, func(uint32) bool { return false }) {
		return true
	}
	// The newest run of versions is not indexed until it is complete, so scan it directly.
	for ref := g.versions.len(); ref%runLen != 0; ref-- {
		if s.isWanted(ref) && s.shapes.selects(g.syms.Shape(g.versions.at(ref).shape)) {
			return true
		}
	}
	return false
}

// each calls yield once for each matching tuple. The search must have an object ID or a subject ID.
func (s *liveSearch) each(yield func(ref uint32) bool) bool {
	switch {
	case s.subject == 0:
		return s.eachOf(s.object, forward, yield)
	case s.object == 0:
		return s.eachOf(s.subject, reverse, yield)
	}
	return s.eachOfPair(yield)
}

// eachScannedTupleSet calls yield for the matching tuple sets of obj in the direction dir, except for
// overflow tuple sets.
func (s *liveSearch) eachScannedTupleSet(obj ObjectID, dir direction, yield func(tupleSetKey) bool) bool {
	p, at := s.g.objects.at(obj)
	for i := range min(p.tupleSetCount(at), scannedTupleSets) {
		s.g.steps++
		key := p.keyAt(at, i)
		if key.dir() == dir && s.shapes.selects(s.g.syms.Shape(key.shape())) && !yield(key) {
			return false
		}
	}
	return true
}

// eachOf calls yield for each matching tuple in obj's forward or reverse tuple sets, depending on dir.
func (s *liveSearch) eachOf(obj ObjectID, dir direction, yield func(ref uint32) bool) bool {
	g := s.g
	more := s.eachScannedTupleSet(obj, dir, func(key tupleSetKey) bool {
		set := g.tupleSet(obj, key)
		// The last segment is not indexed until it is complete, so scan it directly.
		if !s.eachInSegment(&set, set.n/segmentLen, yield) {
			return false
		}

		prefix := []uint32{uint32(keyLongTupleSet), uint32(obj), uint32(key)}
		return set.n < segmentLen || g.live.each(prefix, s.after, func(n *treeNode) bool {
			return s.eachInSegment(&set, int32(n.key[len(prefix)]), yield)
		})
	})
	if !more || !g.hasOverflow(obj) {
		return more
	}

	return s.eachKey(tupleSetOrders[dir], func(first uint32) bool {
		set := g.tupleSet(g.versions.at(first).tupleSet(dir))
		return s.eachInSegment(&set, set.indexOf(first)/segmentLen, yield)
	})
}

// eachInSegment calls yield for each live, unexpired tuple in one segment of a tuple set, newest first.
func (s *liveSearch) eachInSegment(set *postings, segment int32, yield func(ref uint32) bool) bool {
	first := segment * segmentLen
	for i := min(first+segmentLen, set.n) - 1; i >= first; i-- {
		ref := set.at(i).ref()
		if s.isWanted(ref) && !yield(ref) {
			return false
		}
	}
	return true
}

// eachOfPair calls yield for each matching tuple between s.object and s.subject. It first scans the object's
// tuple sets and then the subject's, skipping overflow sets. It finds the remaining tuples in the index.
func (s *liveSearch) eachOfPair(yield func(ref uint32) bool) bool {
	visit := func(key tupleSetKey) bool {
		ref := s.pairRef(key.shape())
		return ref == 0 || yield(ref)
	}
	more := s.eachScannedTupleSet(s.object, forward, visit)
	if !more || !s.g.hasOverflow(s.object) {
		return more
	}
	p, at := s.g.objects.at(s.object)
	more = s.eachScannedTupleSet(s.subject, reverse, func(key tupleSetKey) bool {
		return !p.isOverflow(at, keyOf(key.shape(), forward)) || visit(key)
	})
	return more && s.eachKey(pairOrders, yield)
}

// pairRef returns the live, unexpired tuple version that links s.object to s.subject with the given shape. It
// returns 0 if there is none.
func (s *liveSearch) pairRef(shape ShapeID) uint32 {
	ref := s.g.newest(s.object, shape, s.subject)
	if ref == 0 || !s.isWanted(ref) {
		return 0
	}
	return ref
}

// hasOverflow reports whether obj has overflow tuple sets.
func (g *generation) hasOverflow(obj ObjectID) bool {
	p, at := g.objects.at(obj)
	return p.tupleSetCount(at) > scannedTupleSets
}

// lastRelationChange returns the revision of the newest change to a tuple with the given object and relation.
// It may return 0 if that change is at or below the horizon.
func (g *generation) lastRelationChange(object tuple.Object, relation string) uint64 {
	if object.ID == "" || relation == "" {
		return 0
	}
	s, ok := g.searchLive(&tuple.Filter{Type: object.Type, ID: object.ID, Relation: relation}, 0)
	if !ok {
		return 0
	}
	last := uint64(g.live.get(changedKey(s.object, s.shapes.relation)))
	s.eachScannedTupleSet(s.object, forward, func(key tupleSetKey) bool {
		c, _ := g.tupleSetCounters(s.object, key)
		last = max(last, c.changed)
		return true
	})
	return last
}
