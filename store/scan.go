package store

import (
	"cmp"
	"iter"
	"slices"

	"github.com/pemba-authz/pemba/tuple"
)

// Tuples yields the tuples that match f, including expired ones. The zero
// Filter matches all; any other must be valid.
//
// The order is the same on every node and does not depend on restarts or
// compactions. If f names an object or, failing that, a subject, Tuples
// reads only the tuples of that object or subject. It yields them by relation
// and subject type (names in byte order; plain subjects, then wildcards, then
// usersets) and newest first within each. Otherwise it reads all tuples of the
// tenant, oldest first.
func (v View) Tuples(f tuple.Filter) iter.Seq[tuple.Tuple] {
	return func(yield func(tuple.Tuple) bool) { v.scan(f, 0, &scanSink{yield: yield}) }
}

// Scan yields the tuples of Tuples(f). If after is not nil, it begins behind that tuple, without
// reading the ones before; ok is false if Tuples(f) does not yield it. Every ScanStep versions, also
// while it finds nothing, Scan calls keepGoing, and ends if that returns false. keepGoing may be nil.
func (v View) Scan(f tuple.Filter, after *tuple.Key, keepGoing func() bool, yield func(tuple.Tuple) bool) (ok bool) {
	ref := uint32(0)
	if after != nil {
		if ref = v.position(f, *after); ref == 0 {
			return false
		}
	}
	v.scan(f, ref, &scanSink{yield, keepGoing})
	return true
}

// ScanStep is the number of versions that Scan reads between two calls of
// keepGoing: some microseconds.
const ScanStep = 4096

// scanSink receives the tuples of a scan.
type scanSink struct {
	yield     func(tuple.Tuple) bool
	keepGoing func() bool // nil = always
}

func (s *scanSink) shouldContinue() bool { return s.keepGoing == nil || s.keepGoing() }

// position returns the version that v shows of the tuple with that key, 0 if
// there is none or f does not match it.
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

// Stored returns the tuple with that key, which may have expired. The cost does not depend
// on the number of tuples.
func (v View) Stored(k tuple.Key) (t tuple.Tuple, ok bool) {
	ref := v.position(tuple.Filter{}, k)
	if ref == 0 {
		return t, false
	}
	return v.Tuple(v.g.value(v.g.facts.at(ref))), true
}

// scan yields the tuples that match f and come after the version after, 0 =
// from the start.
func (v View) scan(f tuple.Filter, after uint32, to *scanSink) {
	switch y := v.g.syms; {
	case f.Type != "" && f.ID != "":
		v.scanRows(v.FindObject(y.Lookup(f.Type), f.ID), forward, f, after, to)
	case f.SubjectType != "" && f.SubjectID != "":
		v.scanRows(v.FindObject(y.Lookup(f.SubjectType), f.SubjectID), reverse, f, after, to)
	default:
		v.scanAll(f, after, to)
	}
}

// scanRows reads the rows of one node, ordered by the names of their shapes.
// This order does not depend on the layout, and a scan can continue at a row
// without reading those before it.
func (v View) scanRows(n ObjectID, dir direction, f tuple.Filter, after uint32, to *scanSink) {
	shapes := v.rowShapes(n, dir, f)
	if after != 0 {
		shape := v.g.facts.at(after).shape
		i := slices.Index(shapes, shape)
		it := v.iter(n, keyOf(shape, dir))
		it.row.n = it.row.indexOf(after)
		if !v.yieldRow(it, f, to) {
			return
		}
		shapes = shapes[i+1:]
	}
	for _, id := range shapes {
		if !v.yieldRow(v.iter(n, keyOf(id, dir)), f, to) {
			return
		}
	}
}

// yieldRow reports whether the scan should continue.
func (v View) yieldRow(it Iter, f tuple.Filter, to *scanSink) bool {
	for passed := 0; ; {
		found, more := it.NextWithin(ScanStep)
		if passed += 1 + it.Skipped(); passed >= ScanStep {
			if passed = 0; !to.shouldContinue() {
				return false
			}
		}
		switch {
		case found:
			if t := v.Tuple(it.Version()); f.Matches(t) && !to.yield(t) {
				return false
			}
		case !more:
			return true
		}
	}
}

// rowShapes lists the shapes that f allows and of which n may have rows,
// ordered by name.
func (v View) rowShapes(n ObjectID, dir direction, f tuple.Filter) []ShapeID {
	var out []ShapeID
	if n == 0 {
		return nil
	}
	for id := range v.g.shapesOf(f) {
		if v.g.mayHave(n, id, dir) {
			out = append(out, id)
		}
	}
	y := v.g.syms
	slices.SortFunc(out, func(a, b ShapeID) int {
		s, t := y.Shape(a), y.Shape(b)
		return cmp.Or(cmp.Compare(y.Name(s.Type), y.Name(t.Type)), cmp.Compare(y.Name(s.Relation), y.Name(t.Relation)),
			cmp.Compare(y.Name(s.SubjectType), y.Name(t.SubjectType)), cmp.Compare(y.Name(s.SubjectRelation), y.Name(t.SubjectRelation)))
	})
	return out
}

// scanAll reads all versions by reference, which is the order of their
// creation. Compactions and snapshots keep this order.
func (v View) scanAll(f tuple.Filter, after uint32, to *scanSink) {
	var wanted []bool // by shape; nil = all
	if f != (tuple.Filter{}) {
		wanted = make([]bool, 1)
		for id := range v.g.shapesOf(f) {
			wanted = append(wanted, make([]bool, max(0, int(id)+1-len(wanted)))...)
			wanted[id] = true
		}
	}
	hasIDs := f.ID != "" || f.IDPrefix != "" || f.SubjectID != ""
	for ref := after + 1; ref <= v.limit; ref++ {
		if ref%ScanStep == 0 && !to.shouldContinue() {
			return
		}
		e := v.g.facts.at(ref)
		if wanted != nil && (int(e.shape) >= len(wanted) || !wanted[e.shape]) {
			continue
		}
		if v.g.hasEndedBy(e, v.rev) {
			continue
		}
		if t := v.Tuple(v.g.value(e)); (!hasIDs || f.Matches(t)) && !to.yield(t) {
			return
		}
	}
}

// ScanShapes yields the tuples of some shapes, including expired ones, oldest first, each with
// the index of the first shape that selects it. It shows what prevents a schema change. It reads
// nothing if the counters say that there are no such tuples, and otherwise all versions once.
// Like Scan, it calls keepGoing every ScanStep versions, and it ends if that returns false.
func (v View) ScanShapes(shapes []EmptyShape, keepGoing func() bool, yield func(shape int, f TupleVersion) bool) {
	classes := make([]class, len(shapes))
	var wanted [][]int // by ShapeID: indexes of classes
	for i, e := range shapes {
		c := v.g.class(e)
		if classes[i] = c; c.shape != 0 && (v.g.countClass(c) > 0 || v.LastChange(c.shape) > v.rev) {
			wanted = append(wanted, make([][]int, max(0, int(c.shape)+1-len(wanted)))...)
			wanted[c.shape] = append(wanted[c.shape], i)
		}
	}
	for ref := uint32(1); wanted != nil && ref <= v.limit; ref++ {
		if ref%ScanStep == 0 && !keepGoing() {
			return
		}
		f := v.g.facts.at(ref)
		if int(f.shape) >= len(wanted) || wanted[f.shape] == nil || v.g.hasEndedBy(f, v.rev) {
			continue
		}
		traits := v.g.traitsOf(f)
		at := slices.IndexFunc(wanted[f.shape], func(i int) bool { return classes[i].has(traits) })
		if at >= 0 && !yield(wanted[f.shape][at], v.g.value(f)) {
			return
		}
	}
}
