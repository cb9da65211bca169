package store

import "math/bits"

// Targets is a set of subjects that a TupleSets iterator searches for. The subjects are grouped by kind, such
// as users or groups. This lets the iterator skip tuple sets that hold a different kind of subject. Call
// Reset before first use.
type Targets struct {
	kinds Kinds
	// used has bit i set if there are targets of kind i.
	used uint8
	// mask is the union of the per-kind masks below.
	mask ShapeMask
	// masks holds the shapes to search for each kind.
	masks [subjectKinds]ShapeMask
	// subjects holds the targets of each kind.
	subjects [subjectKinds]objectSet
}

// emptyTargets stands in for nil Targets. It must never be modified.
var emptyTargets = Targets{kinds: Kinds{0}}

// subjectKinds is the number of kinds. It must be a power of two, because kinds are reduced to this
// range with a bit mask.
const subjectKinds = 8

// Kinds assigns each shape a small number that identifies its kind of subject, such as users or groups.
// Different kinds may share a number. That only costs time, because TupleSets then searches some tuple sets
// needlessly.
type Kinds []uint8

// maxKindBytes limits the size of a Kinds table, in bytes per shape. If the shape IDs are too sparse
// for this limit, NewKinds gives all shapes the same kind.
const maxKindBytes = 64

// NewKinds builds a Kinds table from a map of shapes to kinds. For a shape that is not in the map,
// the table returns an arbitrary kind.
func NewKinds(kinds map[ShapeID]int) Kinds {
	var first, last ShapeID
	for id := range kinds {
		if first == 0 || id < first {
			first = id
		}
		last = max(last, id)
	}

	// The table is indexed by the shape ID modulo its size. The size is a power of two that is large
	// enough that no two shapes share an entry.
	size := 1 << bits.Len(uint(last-first))
	// Allow some slack, so that a small schema can have a sparser table.
	const extraShapes = 16
	if size > maxKindBytes*(len(kinds)+extraShapes) {
		return Kinds{0}
	}

	byShape := make(Kinds, size)
	for id, kind := range kinds {
		byShape[int(id)&(size-1)] = uint8(kind % subjectKinds)
	}
	return byShape
}

// KindMasks holds a ShapeMask for each kind of subject. It lets a TupleSets iterator select tuple sets with
// bit operations alone. It can be used only if no two of the shapes share a bit of a ShapeMask.
type KindMasks [subjectKinds]ShapeMask

// Masks returns the KindMasks of these shapes, or nil if two of them share a bit.
func (k Kinds) Masks(shapes []ShapeID) *KindMasks {
	var masks KindMasks
	var seen ShapeMask
	for _, id := range shapes {
		if seen.Has(id) {
			return nil
		}
		seen |= id.Mask()
		masks[k.Of(id)] |= id.Mask()
	}
	return &masks
}

// Of returns the kind of the subjects of a shape.
func (k Kinds) Of(shape ShapeID) int { return int(k[int(shape)&(len(k)-1)]) }

// Reset empties t but keeps its memory. The next search uses the given Kinds table, which must not be empty.
func (t *Targets) Reset(kinds Kinds) {
	// Visit the set bits of t.used, clearing the lowest one in each iteration.
	for ; t.used != 0; t.used &= t.used - 1 {
		kind := bits.TrailingZeros8(t.used)
		t.masks[kind] = 0
		t.subjects[kind].filter = 0
		t.subjects[kind].list = t.subjects[kind].list[:0]
	}
	t.kinds, t.mask = kinds, 0
}

// Add adds a target subject of the given kind. The subject will be searched for in the tuple sets whose shape
// is in mask. Add does nothing if obj is 0.
func (t *Targets) Add(kind int, obj ObjectID, mask ShapeMask) {
	if obj == 0 || mask == 0 {
		return
	}
	kind &= subjectKinds - 1
	t.used |= 1 << kind
	t.mask |= mask
	t.masks[kind] |= mask
	t.subjects[kind].filter |= obj.bit()
	t.subjects[kind].list = append(t.subjects[kind].list, obj)
}

// Mask returns the shapes to search.
func (t *Targets) Mask() ShapeMask { return t.mask }

// shapesToSeek returns the shapes that could contain a target. For each kind of target, it takes the shapes
// that were passed to Add and that kindMasks lists for that kind.
func (t *Targets) shapesToSeek(kindMasks *KindMasks) (m ShapeMask) {
	for used := t.used; used != 0; used &= used - 1 {
		kind := bits.TrailingZeros8(used) & (subjectKinds - 1)
		m |= t.masks[kind] & kindMasks[kind]
	}
	return m
}

// kindOf returns the kind of a shape's subjects. Masking the result does not change it, but lets the compiler
// omit bounds checks when it is used as an index.
func (t *Targets) kindOf(shape ShapeID) uint8 {
	return t.kinds[int(shape)&(len(t.kinds)-1)] & (subjectKinds - 1)
}

// An objectSet is a small set of objects.
type objectSet struct {
	// filter is a Bloom filter of the members. It rules out most nonmembers without a linear search.
	filter uint64
	list   []ObjectID
}

func (s *objectSet) has(obj ObjectID) bool { return s.filter&obj.bit() != 0 && s.inList(obj) }

func (s *objectSet) inList(obj ObjectID) bool {
	for _, m := range s.list {
		if m == obj {
			return true
		}
	}
	return false
}

// bit returns obj's bit in an objectSet's Bloom filter. It uses Fibonacci hashing: the top 6 bits of the
// product select one of the 64 bits.
func (obj ObjectID) bit() uint64 { return 1 << (uint32(obj) * 0x9e3779b1 >> 26) }
