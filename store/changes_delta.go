package store

import "sync/atomic"

// A Delta tells which tuples have been written or deleted after a revision. It never misses a change that was
// published before the Delta was created, and may also report later ones. Each method takes constant time, and
// is safe for concurrent use.
type Delta struct {
	g   *generation
	rev uint64
	// limit is the newest tuple version that existed at rev.
	limit uint32
}

// DeltaAfter returns the changes after rev, which must be the revision of a view of v's generation. ok is
// false if the change log no longer reaches back to rev.
func (v View) DeltaAfter(rev uint64) (d Delta, ok bool) {
	limit, ok := v.g.limit(rev)
	return Delta{g: v.g, rev: rev, limit: limit}, ok
}

// HasTuple reports whether the tuple with the given object, shape and subject has changed.
func (d Delta) HasTuple(object ObjectID, shape ShapeID, subject ObjectID) bool {
	ref := d.g.newest(object, shape, subject)
	return ref > d.limit || (ref != 0 && d.g.deleted(d.g.versions.at(ref)) > d.rev)
}

// HasObject reports whether any tuple with the given object and shape has changed.
func (d Delta) HasObject(object ObjectID, shape ShapeID) bool {
	return d.hasTupleSet(object, keyOf(shape, forward))
}

// HasSubject reports whether any tuple with the given subject and shape has changed. The subject may be 0.
func (d Delta) HasSubject(subject ObjectID, shape ShapeID) bool {
	return subject != 0 && d.hasTupleSet(subject, keyOf(shape, reverse))
}

func (d Delta) hasTupleSet(obj ObjectID, key tupleSetKey) bool {
	p, at := d.g.objects.at(obj)
	value := p.value(at, key)
	set := d.g.postings(p, value)
	// Test for new versions first. The counters may not know a creation that the change log has dropped.
	if set.n > 0 && set.at(set.n-1).ref() > d.limit {
		return true
	}
	if ref := d.g.countersAt(p, value); ref != 0 {
		return atomic.LoadUint64(&d.g.counts.at(ref).changed) > d.rev
	}
	for i := range set.n {
		if x := set.at(i); x.isMarked() && d.g.deleted(d.g.versions.at(x.ref())) > d.rev {
			return true
		}
	}
	return false
}
