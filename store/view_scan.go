package store

import (
	"cmp"
	"errors"
	"iter"
	"slices"
	"sort"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/tuple"
)

// Tuples yields the tuples that match f, including expired tuples. The zero Filter matches all tuples. Any
// other filter must be valid.
//
// If f names an object or a subject, Tuples reads only the tuples that involve it. The results are grouped by
// shape, newest first within each group. The groups are sorted by object type, relation and subject type,
// with plain subjects before wildcards and usersets.
//
// If f names neither, Tuples reads all of the tenant's tuples, oldest first.
//
// The order is the same on every node and does not depend on restarts or compactions.
func (v View) Tuples(f tuple.Filter) iter.Seq[tuple.Tuple] {
	return func(yield func(tuple.Tuple) bool) { _ = v.scan(f, 0, pace.Never, yield) }
}

// ErrNoPosition is returned if a scan cannot resume after the given tuple, because the view does not contain
// the tuple or the filter does not match it.
var ErrNoPosition = errors.New("the scan cannot resume after this tuple")

// Scan calls yield for the tuples that match f, in the same order as Tuples, until yield returns false.
//
// To resume an earlier scan, pass the key of its last tuple. Scan continues from there without reading the
// earlier tuples, or returns ErrNoPosition if it cannot. Pass nil to start at the beginning.
//
// Scan calls pause each time it has read ScanStep tuple versions, whether or not they match. This lets the
// caller give up the CPU. If pause returns an error, Scan stops and returns it.
func (v View) Scan(f tuple.Filter, after *tuple.Key, pause func() error, yield func(tuple.Tuple) bool) error {
	ref, err := v.startOf(f, after)
	if err != nil {
		return err
	}
	return v.scan(f, ref, pause, yield)
}

// startOf returns the position at which a scan resumes: the reference of the tuple with the given key, or 0
// for a nil key. The error is ErrNoPosition.
func (v View) startOf(f tuple.Filter, after *tuple.Key) (uint32, error) {
	if after == nil {
		return 0, nil
	}
	ref := v.position(f, *after)
	if ref == 0 {
		return 0, ErrNoPosition
	}
	return ref, nil
}

// ScanStep is the number of tuple versions that a scan reads between two calls to its pause function. Reading
// them takes a few microseconds.
const ScanStep = 4096

// pauseAt calls pause once every ScanStep versions. ref is the scan's current position.
func pauseAt(ref uint32, pause func() error) error {
	if ref%ScanStep != 0 {
		return nil
	}
	return pause()
}

// position returns a reference to the version of tuple k that v shows. It returns 0 if the tuple is not
// visible or does not match f.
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

// Sequence returns a sort key that orders the tuples of v from oldest to newest, or 0 if the tuple is not
// visible in v. The order is the same on every node, but the numbers are not.
func (v View) Sequence(object ObjectID, shape ShapeID, subject ObjectID) uint32 {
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

// scan yields the tuples that match f. It resumes after the given version reference, or starts at the
// beginning if the reference is 0.
func (v View) scan(f tuple.Filter, after uint32, pause func() error, yield func(tuple.Tuple) bool) error {
	visit := func(t tuple.Tuple) ScanAction {
		if yield(t) {
			return ScanNext
		}
		return ScanStop
	}
	if obj, dir, hasOwner := v.tupleSetOwner(f); hasOwner {
		return v.scanTupleSets(obj, dir, f, after, pause, visit)
	}
	return v.scanAll(f, after, pause, visit)
}

// tupleSetOwner returns the object or subject whose tuple sets contain all matches for f. dir is forward for
// an object and reverse for a subject. ok is false if f names neither, in which case a full scan is needed.
func (v View) tupleSetOwner(f tuple.Filter) (obj ObjectID, dir direction, ok bool) {
	y := v.g.syms
	switch {
	case f.Type != "" && f.ID != "":
		return v.FindObject(y.Lookup(f.Type), f.ID), forward, true
	case f.SubjectType != "" && f.SubjectID != "":
		return v.FindObject(y.Lookup(f.SubjectType), f.SubjectID), reverse, true
	}
	return 0, forward, false
}

// scanTupleSets scans obj's tuple sets in the given direction, sorted by shape name. This order does not
// depend on the memory layout, and it lets a scan resume without reading the earlier tuple sets.
func (v View) scanTupleSets(obj ObjectID, dir direction, f tuple.Filter, after uint32, pause func() error, visit func(tuple.Tuple) ScanAction) error {
	shapes := v.sortedShapes(obj, dir, f)
	if after != 0 {
		shapes = shapes[slices.Index(shapes, v.g.versions.at(after).shape):]
	}

	passed := 0
	for i, shape := range shapes {
		it := v.iter(obj, keyOf(shape, dir))
		if i == 0 && after != 0 {
			// Skip the tuples that were already returned. The set is read from its end, so truncating it at
			// the resume position removes exactly those.
			it.set.n = it.set.indexOf(after)
		}

		for found, more := false, true; more; {
			found, more = it.NextWithin(ScanStep)
			passed += 1 + it.Skipped()
			if passed >= ScanStep {
				passed = 0
				if err := pause(); err != nil {
					return err
				}
			}
			if !found {
				continue
			}

			t := v.Tuple(it.Version())
			if !f.Matches(t) {
				continue
			}
			switch visit(t) {
			case ScanStop:
				return nil
			case ScanSkipShape:
				more = false
			}
		}
	}
	return nil
}

// sortedShapes returns the shapes of obj's tuple sets that match f in the given direction, sorted by name.
func (v View) sortedShapes(obj ObjectID, dir direction, f tuple.Filter) []ShapeID {
	out := v.g.tupleSetsOf(obj, dir, f)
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
func (v View) scanAll(f tuple.Filter, after uint32, pause func() error, visit func(tuple.Tuple) ScanAction) error {
	wanted, wantedCount := v.wantedShapes(f)
	hasIDs := f.ID != "" || f.IDPrefix != "" || f.SubjectID != ""
	for ref := after + 1; ref <= v.limit && wantedCount > 0; ref++ {
		if err := pauseAt(ref, pause); err != nil {
			return err
		}

		ver := v.g.versions.at(ref)
		if int(ver.shape) >= len(wanted) || !wanted[ver.shape] {
			continue
		}
		if v.g.hasEndedBy(ver, v.rev) {
			continue
		}

		t := v.Tuple(v.g.value(ver))
		if hasIDs && !f.Matches(t) {
			continue
		}
		switch visit(t) {
		case ScanStop:
			return nil
		case ScanSkipShape:
			wanted[ver.shape] = false
			wantedCount--
		}
	}
	return nil
}

// ScanShapes calls yield for each tuple that matches any of the given shapes, oldest first. Expired tuples
// are included. It passes the index of the first matching shape. Callers use it to list the tuples that
// prevent a schema change.
//
// ScanShapes reads all tuple versions, unless the counters show that nothing matches. It calls pause
// regularly, and stops if pause returns an error or yield returns false.
func (v View) ScanShapes(shapes []EmptyShape, pause func() error, yield func(shape int, f TupleVersion) bool) error {
	classes := make([]class, len(shapes))
	// wanted maps a ShapeID to indexes into the classes slice. Classes that are known to be empty are left
	// out.
	var wanted [][]int
	for i, e := range shapes {
		c := v.g.class(e)
		classes[i] = c
		// Skip empty classes. The counters describe the newest revision, so they apply to v only if the shape
		// has not changed since.
		if c.shape != 0 && (v.g.countClass(c) > 0 || v.LastChange(c.shape) > v.rev) {
			wanted = append(wanted, make([][]int, max(0, int(c.shape)+1-len(wanted)))...)
			wanted[c.shape] = append(wanted[c.shape], i)
		}
	}

	for ref := uint32(1); wanted != nil && ref <= v.limit; ref++ {
		if err := pauseAt(ref, pause); err != nil {
			return err
		}

		ver := v.g.versions.at(ref)
		if int(ver.shape) >= len(wanted) || wanted[ver.shape] == nil || v.g.hasEndedBy(ver, v.rev) {
			continue
		}
		traits := v.g.traitsOf(ver)
		match := slices.IndexFunc(wanted[ver.shape], func(i int) bool { return classes[i].contains(traits) })
		if match >= 0 && !yield(wanted[ver.shape][match], v.g.value(ver)) {
			break
		}
	}
	return nil
}

// ScanByAge is like Scan, but always yields the oldest tuple first. If the filter names an object or a subject,
// ScanByAge merges its tuple sets. The cost per tuple is then proportional to the number of sets.
func (v View) ScanByAge(filter tuple.Filter, after *tuple.Key, pause func() error, yield func(tuple.Tuple) bool) error {
	obj, dir, hasOwner := v.tupleSetOwner(filter)
	if !hasOwner {
		return v.Scan(filter, after, pause, yield)
	}

	start, err := v.startOf(filter, after)
	if err != nil {
		return err
	}

	var sets []ascendingTupleSet
	for _, shape := range v.g.tupleSetsOf(obj, dir, filter) {
		set := v.iter(obj, keyOf(shape, dir)).set
		next := sort.Search(int(set.n), func(i int) bool { return set.at(int32(i)).ref() > start })
		if next < int(set.n) {
			sets = append(sets, ascendingTupleSet{set, int32(next)})
		}
	}

	var dead uint32
	for steps := 0; len(sets) > 0; steps += len(sets) {
		if steps >= ScanStep {
			steps = 0
			if err := pause(); err != nil {
				return err
			}
		}

		oldest := 0
		for i := range sets {
			if sets[i].ref() < sets[oldest].ref() {
				oldest = i
			}
		}
		set := &sets[oldest]
		ref := set.ref()
		if ref > v.limit {
			break
		}

		set.next++
		if set.next == set.postings.n {
			sets = slices.Delete(sets, oldest, oldest+1)
		}

		version := v.g.versions.at(ref)
		if v.g.hasEndedBy(version, v.rev) {
			v.g.noteSkipped(ref, &dead)
			continue
		}
		t := v.Tuple(v.g.value(version))
		if filter.Matches(t) && !yield(t) {
			break
		}
	}
	return nil
}

// An ascendingTupleSet reads the postings of a tuple set from the oldest to the newest.
type ascendingTupleSet struct {
	postings postings
	// next is the index of the oldest posting that has not been read. It is below postings.n.
	next int32
}

func (s *ascendingTupleSet) ref() uint32 { return s.postings.at(s.next).ref() }

// A ScanAction tells ScanSkipping how to continue.
type ScanAction uint8

const (
	// ScanNext continues with the next tuple.
	ScanNext ScanAction = iota
	// ScanSkipShape skips all remaining tuples that have the shape of the current one.
	ScanSkipShape
	// ScanStop ends the scan.
	ScanStop
)

// ScanSkipping is like Scan, but lets the callback skip all remaining tuples of a shape. It always starts at
// the beginning.
//
// Skipped tuples cost nothing if f names an object or a subject. Otherwise they are still visited but not
// decoded, and the scan ends as soon as every shape has been skipped.
func (v View) ScanSkipping(f tuple.Filter, pause func() error, visit func(tuple.Tuple) ScanAction) error {
	obj, dir, hasOwner := v.tupleSetOwner(f)
	if hasOwner {
		return v.scanTupleSets(obj, dir, f, 0, pause, visit)
	}
	return v.scanAll(f, 0, pause, visit)
}

// wantedShapes returns the set of shapes that match f and may have tuples in v, and the size of that set. The
// set is a slice indexed by ShapeID. Shapes beyond the end of the slice are not in the set.
func (v View) wantedShapes(f tuple.Filter) (wanted []bool, count int) {
	shapes := slices.DeleteFunc(slices.Collect(v.g.shapesOf(f)), func(id ShapeID) bool {
		// Drop shapes that have no tuples. The counts describe the newest revision, so they apply to v only
		// if the shape has not changed since. The writer updates stat.changed before the counts, so read them
		// in the opposite order.
		stat := v.g.stat(id)
		return stat != nil && stat.permanent.Load()+stat.expiring.Load() == 0 && stat.changed.Load() <= v.rev
	})
	if len(shapes) == 0 {
		return nil, 0
	}
	wanted = make([]bool, slices.Max(shapes)+1)
	for _, id := range shapes {
		wanted[id] = true
	}
	return wanted, len(shapes)
}
