package store

import "math/bits"

// Targets is a set of subjects that Rows looks for. Subjects of different kinds
// are in rows of different shapes, so each is looked for only in rows of its
// kind. Call Reset before first use.
type Targets struct {
	kinds Kinds
	used  uint8 // bit i is set if there are targets of kind i
	mask  ShapeMask
	masks [subjectKinds]ShapeMask // by kind: the shapes to search
	nodes [subjectKinds]nodeSet   // by kind
}

var emptyTargets = Targets{kinds: Kinds{0}}

// subjectKinds is the number of kinds, a power of two.
const subjectKinds = 8

// Kinds maps shapes to the kind of their subjects, such as users or groups.
// Different kinds may share a number; Rows then looks for both in the rows of
// either, which is only slower.
type Kinds []uint8

// maxKindBytes bounds the size of Kinds, in bytes per shape. Beyond it, all
// shapes have the same kind.
const maxKindBytes = 64

// NewKinds returns the Kinds for these shapes. For other shapes, the result of
// Of is arbitrary.
func NewKinds(kinds map[ShapeID]int) Kinds {
	var first, last ShapeID
	for id := range kinds {
		if first == 0 || id < first {
			first = id
		}
		last = max(last, id)
	}
	// A power of two, large enough that no two shapes share an entry.
	size := 1 << bits.Len(uint(last-first))
	if size > maxKindBytes*(len(kinds)+16) {
		return Kinds{0}
	}
	all := make(Kinds, size)
	for id, kind := range kinds {
		all[int(id)&(size-1)] = uint8(kind % subjectKinds)
	}
	return all
}

// KindMasks holds, for each kind, the mask of the shapes whose subjects are of
// that kind. It covers a few shapes, no two of which share a bit of a
// ShapeMask, and lets Rows select rows by masks alone.
type KindMasks [subjectKinds]ShapeMask

// Masks returns the KindMasks of these shapes, nil if two of them share a bit.
func (k Kinds) Masks(shapes []ShapeID) *KindMasks {
	var f KindMasks
	var all ShapeMask
	for _, id := range shapes {
		if all.Has(id) {
			return nil
		}
		all |= id.Mask()
		f[k.Of(id)] |= id.Mask()
	}
	return &f
}

// Of returns the kind of the subjects of a shape.
func (k Kinds) Of(shape ShapeID) int { return int(k[int(shape)&(len(k)-1)]) }

// Reset empties s and sets the kinds to use, of which there must be at least
// one. It keeps the allocated memory.
func (s *Targets) Reset(kinds Kinds) {
	for ; s.used != 0; s.used &= s.used - 1 {
		kind := bits.TrailingZeros8(s.used)
		s.masks[kind], s.nodes[kind].filter, s.nodes[kind].list = 0, 0, s.nodes[kind].list[:0]
	}
	s.kinds, s.mask = kinds, 0
}

// Add adds a subject to look for in rows whose shape is in mask. It ignores
// node 0.
func (s *Targets) Add(kind int, n ObjectID, mask ShapeMask) {
	if n == 0 || mask == 0 {
		return
	}
	kind &= subjectKinds - 1
	s.used |= 1 << kind
	s.mask |= mask
	s.masks[kind] |= mask
	s.nodes[kind].filter |= n.bit()
	s.nodes[kind].list = append(s.nodes[kind].list, n)
}

// Mask returns the shapes to search.
func (s *Targets) Mask() ShapeMask { return s.mask }

// in returns the shapes of f for which there are targets of the right kind.
func (s *Targets) in(f *KindMasks) (m ShapeMask) {
	for used := s.used; used != 0; used &= used - 1 {
		kind := bits.TrailingZeros8(used) & (subjectKinds - 1)
		m |= s.masks[kind] & f[kind]
	}
	return m
}

func (s *Targets) kindOf(shape ShapeID) uint8 {
	return s.kinds[int(shape)&(len(s.kinds)-1)] & (subjectKinds - 1)
}

// nodeSet is a small set of nodes.
type nodeSet struct {
	filter uint64 // one bit per node, see Node.bit
	list   []ObjectID
}

func (s *nodeSet) has(n ObjectID) bool { return s.filter&n.bit() != 0 && s.inList(n) }

func (s *nodeSet) inList(n ObjectID) bool {
	for _, m := range s.list {
		if m == n {
			return true
		}
	}
	return false
}

func (n ObjectID) bit() uint64 { return 1 << (uint32(n) * 0x9e3779b1 >> 26) }
