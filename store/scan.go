package store

import (
	"cmp"
	"iter"
	"slices"

	"github.com/pemba-authz/pemba/tuple"
)

// Tuples yields the tuples that match f, including expired tuples. The zero Filter matches all
// tuples. Any other filter must be valid.
//
// If f names an object, Tuples reads only that object's tuples. Otherwise, if f names a subject, it
// reads only that subject's tuples. In both cases it groups the tuples by shape and yields each group
// newest first. The groups are sorted by object type, relation and subject type, and then plain
// subjects come before wildcards and usersets. If f names neither, Tuples reads all tuples of the
// tenant, oldest first.
//
// The order is the same on every node and does not depend on restarts or compactions.
func (v View) Tuples(f tuple.Filter) iter.Seq[tuple.Tuple] {
	return func(yield func(tuple.Tuple) bool) { v.scan(f, 0, &scanSink{yield: yield}) }
}

// Scan calls yield for the tuples that match f, in the order of Tuples, until yield returns false.
//
// If after is not nil, the scan resumes after the tuple with the given key, without reading the earlier
// tuples. If v does not show that tuple or f does not match it, Scan does nothing and returns false.
//
// If keepGoing is not nil, Scan calls it after every ScanStep tuple versions, whether or not they
// match, and stops if it returns false.
func (v View) Scan(f tuple.Filter, after *tuple.Key, keepGoing func() bool, yield func(tuple.Tuple) bool) (ok bool) {
	ref, ok := v.startOf(f, after)
	if ok {
		v.scan(f, ref, &scanSink{yield: yield, keepGoing: keepGoing})
	}
	return ok
}

// startOf returns the reference of the version after which a scan resumes, or 0 if after is nil. ok is false
// if v does not show that tuple or f does not match it.
func (v View) startOf(f tuple.Filter, after *tuple.Key) (ref uint32, ok bool) {
	if after == nil {
		return 0, true
	}
	ref = v.position(f, *after)
	return ref, ref != 0
}

// ScanStep is the number of tuple versions that Scan reads between two calls of keepGoing. Reading
// them takes some microseconds.
const ScanStep = 4096

// scanSink receives the tuples of a scan.
type scanSink struct {
	yield func(tuple.Tuple) bool
	// keepGoing may be nil, in which case only yield can stop the scan.
	keepGoing func() bool
}

func (s *scanSink) shouldContinue() bool { return s.keepGoing == nil || s.keepGoing() }

// position returns the reference of the version that v shows of the tuple with the key k. It returns
// 0 if v does not show the tuple or f does not match it.
func (v View) position(f tuple.Filter, k tuple.Key) uint32 {
	t := tuple.Tuple{Object: k.Object, Relation: k.Relation, Subject: k.Subject}
	if !f.Matches(t) {
		return 0
	}
	object, shape, subject := v.g.parts(t)
	if shape == 0 {
		return 0
	}
	ref, _, _ := v.g.find(object, shape, subject, v.limit, v.rev)
	return ref
}

// Stored returns the tuple with the given key, which may have expired. The cost does not depend
// on the number of tuples.
func (v View) Stored(k tuple.Key) (t tuple.Tuple, ok bool) {
	ref := v.position(tuple.Filter{}, k)
	if ref == 0 {
		return t, false
	}
	return v.Tuple(v.g.value(v.g.versions.at(ref))), true
}

// scan sends the tuples that match f to the sink. It resumes after the tuple version with the
// reference after, or starts at the beginning if after is 0.
func (v View) scan(f tuple.Filter, after uint32, sink *scanSink) {
	obj, dir, hasRows := v.rowOwner(f)
	if hasRows {
		v.scanRows(obj, dir, f, after, sink)
	} else {
		v.scanAll(f, after, sink)
	}
}

// rowOwner returns the object whose rows in the direction dir have all tuples that match f. ok is false if f
// names neither an object nor a subject.
func (v View) rowOwner(f tuple.Filter) (obj ObjectID, dir direction, ok bool) {
	y := v.g.syms
	switch {
	case f.Type != "" && f.ID != "":
		return v.FindObject(y.Lookup(f.Type), f.ID), forward, true
	case f.SubjectType != "" && f.SubjectID != "":
		return v.FindObject(y.Lookup(f.SubjectType), f.SubjectID), reverse, true
	}
	return 0, forward, false
}

// scanRows scans obj's rows in the direction dir, ordered by the names in their shapes. This order is
// independent of the memory layout, and it lets a scan resume at a row without reading earlier rows.
func (v View) scanRows(obj ObjectID, dir direction, f tuple.Filter, after uint32, sink *scanSink) {
	shapes := v.rowShapes(obj, dir, f)
	if after != 0 {
		shape := v.g.versions.at(after).shape
		i := slices.Index(shapes, shape)
		it := v.iter(obj, keyOf(shape, dir))
		// Rows are read backwards, so cutting the row off at the version after resumes the scan there.
		it.row.n = it.row.indexOf(after)
		if !v.yieldRow(it, f, sink) {
			return
		}
		shapes = shapes[i+1:]
	}
	for _, id := range shapes {
		if !v.yieldRow(v.iter(obj, keyOf(id, dir)), f, sink) {
			return
		}
	}
}

// yieldRow sends the iterator's tuples that match f to the sink, and reports whether the scan should
// continue with the next row.
func (v View) yieldRow(it Iter, f tuple.Filter, sink *scanSink) bool {
	for passed := 0; ; {
		found, more := it.NextWithin(ScanStep)
		passed += 1 + it.Skipped()
		if passed >= ScanStep {
			passed = 0
			if !sink.shouldContinue() {
				return false
			}
		}
		switch {
		case found:
			if t := v.Tuple(it.Version()); f.Matches(t) && !sink.yield(t) {
				return false
			}
		case !more:
			return true
		}
	}
}

// rowShapes returns the shapes that match f and for which obj has a row in the direction dir,
// ordered by their names.
func (v View) rowShapes(obj ObjectID, dir direction, f tuple.Filter) []ShapeID {
	out := v.g.rowsOf(obj, dir, f)
	y := v.g.syms
	slices.SortFunc(out, func(a, b ShapeID) int {
		s, t := y.Shape(a), y.Shape(b)
		return cmp.Or(cmp.Compare(y.Name(s.Type), y.Name(t.Type)), cmp.Compare(y.Name(s.Relation), y.Name(t.Relation)),
			cmp.Compare(y.Name(s.SubjectType), y.Name(t.SubjectType)), cmp.Compare(y.Name(s.SubjectRelation), y.Name(t.SubjectRelation)))
	})
	return out
}

// scanAll scans all tuple versions of the tenant in the order of their creation. Compactions and
// snapshots preserve this order.
func (v View) scanAll(f tuple.Filter, after uint32, sink *scanSink) {
	// wanted tells for each ShapeID whether f matches the shape. It stays nil if f matches everything.
	var wanted []bool
	if f != (tuple.Filter{}) {
		wanted = make([]bool, 1)
		for id := range v.g.shapesOf(f) {
			wanted = append(wanted, make([]bool, max(0, int(id)+1-len(wanted)))...)
			wanted[id] = true
		}
	}
	hasIDs := f.ID != "" || f.IDPrefix != "" || f.SubjectID != ""
	for ref := after + 1; ref <= v.limit; ref++ {
		if ref%ScanStep == 0 && !sink.shouldContinue() {
			return
		}
		ver := v.g.versions.at(ref)
		if wanted != nil && (int(ver.shape) >= len(wanted) || !wanted[ver.shape]) {
			continue
		}
		if v.g.hasEndedBy(ver, v.rev) {
			continue
		}
		if t := v.Tuple(v.g.value(ver)); (!hasIDs || f.Matches(t)) && !sink.yield(t) {
			return
		}
	}
}

// ScanShapes calls yield for each tuple that one of shapes selects, oldest first and including expired
// tuples. It passes the index of the first shape that selects the tuple. Callers use it to list the
// tuples that prevent a schema change.
//
// ScanShapes reads all tuple versions, unless the counters show that no tuple is selected. It calls
// keepGoing after every ScanStep versions, and stops if keepGoing or yield returns false.
func (v View) ScanShapes(shapes []EmptyShape, keepGoing func() bool, yield func(shape int, f TupleVersion) bool) {
	classes := make([]class, len(shapes))
	// wanted lists, for each ShapeID, the indexes of the classes with that shape that may have tuples.
	var wanted [][]int
	for i, e := range shapes {
		c := v.g.class(e)
		classes[i] = c
		// The counters describe the newest revision. A class that is empty now may have had tuples in v.
		if c.shape != 0 && (v.g.countClass(c) > 0 || v.LastChange(c.shape) > v.rev) {
			wanted = append(wanted, make([][]int, max(0, int(c.shape)+1-len(wanted)))...)
			wanted[c.shape] = append(wanted[c.shape], i)
		}
	}
	for ref := uint32(1); wanted != nil && ref <= v.limit; ref++ {
		if ref%ScanStep == 0 && !keepGoing() {
			return
		}
		ver := v.g.versions.at(ref)
		if int(ver.shape) >= len(wanted) || wanted[ver.shape] == nil || v.g.hasEndedBy(ver, v.rev) {
			continue
		}
		traits := v.g.traitsOf(ver)
		match := slices.IndexFunc(wanted[ver.shape], func(i int) bool { return classes[i].contains(traits) })
		if match >= 0 && !yield(wanted[ver.shape][match], v.g.value(ver)) {
			return
		}
	}
}
