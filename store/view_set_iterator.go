package store

import (
	"math/bits"
	"unsafe"

	"github.com/pemba-authz/pemba/internal/system/prefetch"
)

// TupleSets is an iterator over an object's tuple sets, each of which holds the object's tuples of one shape.
// It visits only the tuple sets that matter to a search: those with a selected shape, and those that contain
// a target subject.
//
//	var sets TupleSets
//	for sets.Open(&v, o); sets.Next(masks, &targets, seek, follow); {
//		... sets.Shape() ... sets.Hit() ... sets.Iter() ...
//	}
//
// The iterator looks up the object only once, which is faster than looking up each tuple set. It visits each
// tuple set at most once, in no particular order.
type TupleSets struct {
	g *generation
	p *page
	// words is the array that holds the keys and values of the object's tuple sets: p.headers or p.body.
	words []uint64
	// keys and values are the offsets in r.words of the key array and the value array. Keys are packed two
	// per word.
	keys   uint32
	values uint32
	// n is the number of tuple sets that the object had when Open was called.
	n int
	// todo is a bit set of the selected tuple sets that have not been visited yet. Bit i stands for tuple set
	// r.from+i.
	todo uint64
	from int
	// value is the current tuple set's value, which holds or locates its postings. See page.
	value   uint64
	rev     uint64
	lookups int
	mask    ShapeMask
	// limit is the reference of the newest tuple version that the view may see.
	limit  uint32
	object ObjectID
	// These fields describe the current tuple set. See the Shape and Hit methods.
	shape ShapeID
	hit   ObjectID
	plain bool
}

// keysPerStep is the number of tuple sets that selectTupleSets examines at a time. It equals the number of
// bits in TupleSets.todo.
const keysPerStep = 64

// Open positions s before the first tuple set of the object in v.
func (s *TupleSets) Open(v *View, object ObjectID) {
	s.g = v.g
	s.rev = v.rev
	s.limit = v.limit
	s.object = object
	s.todo = 0
	s.n = 0
	s.lookups = 0
	s.mask = 0
	// The first call to selectTupleSets advances s.from to 0.
	s.from = -keysPerStep
	if object == 0 {
		return
	}

	p, at := v.g.objects.at(object)
	s.p = p
	header := p.headers[at : at+headerWords : at+headerWords]
	if second := load(&header[wordSecond]); second>>tagShift == isBlock>>tagShift {
		block := uint32(second)
		keys, values, n := p.blockAt(uint64(block))
		s.words = p.body
		s.keys, s.values = uint32(keys), uint32(values)
		s.n = int(n)
		s.mask = ShapeMask(load(&p.body[block+1+uint32(forward)]))
		return
	}

	// Without a block, the tuple sets are in the header.
	s.words = p.headers
	s.keys, s.values = uint32(at)+wordKeys, uint32(at)+wordFirst
	for k := load(&header[wordKeys]); k != 0; k >>= 32 {
		s.mask |= tupleSetKey(k).maskIn(forward)
		s.n++
	}
}

// Close releases the references to the view's data.
func (s *TupleSets) Close() { s.g, s.p, s.words = nil, nil, nil }

// Mask returns a mask that includes the shapes of all of the object's tuples.
func (s *TupleSets) Mask() ShapeMask { return s.mask }

// Next advances to the next matching tuple set and reports whether there is one. A tuple set matches if:
//
//   - its shape is in the follow mask, or
//   - its shape is in the seek mask and it contains one of the targets.
//
// targets may be nil. The KindMasks argument is optional and speeds up the selection. If it is not nil, it
// must cover every shape in seek and follow, and Next may also stop at tuple sets of other shapes.
func (s *TupleSets) Next(masks *KindMasks, targets *Targets, seek, follow ShapeMask) bool {
	if targets == nil {
		targets = &emptyTargets
	}
	for {
		for s.todo == 0 {
			if !s.selectTupleSets(masks, targets, seek, follow) {
				return false
			}
		}

		// Take the next selected tuple set. Each word holds two keys.
		i := uint32(s.from + bits.TrailingZeros64(s.todo))
		s.todo &= s.todo - 1
		shape := tupleSetKey(load(&s.words[s.keys+i>>1]) >> (32 * (i & 1))).shape()
		value := load(&s.words[s.values+i])
		// The writer may have moved the object's tuple sets from its header into a block since Open. If so,
		// this word now points to the block, and the value must be looked up there.
		if value>>tagShift == isBlock>>tagShift {
			value = s.p.blockValue(uint64(uint32(value)), keyOf(shape, forward))
		}
		s.shape = shape
		s.value = value
		s.hit = 0

		if kind := targets.kindOf(shape); (targets.masks[kind] & seek).Has(shape) {
			s.lookups++
			subjects := &targets.subjects[kind]
			if y := posting(value); value >= isList {
				s.seek(subjects)
			} else if subjects.has(y.other()) {
				s.setHit(y)
			}
		}

		if s.hit != 0 || follow.Has(shape) {
			return true
		}
	}
}

// selectTupleSets examines the next keysPerStep tuple sets, and sets a bit in s.todo for each that could
// match. See Next for the arguments. It returns false if no remaining tuple set can match.
func (s *TupleSets) selectTupleSets(masks *KindMasks, targets *Targets, seek, follow ShapeMask) bool {
	s.from += keysPerStep
	n := s.n - s.from
	seek &= targets.mask
	if masks != nil {
		seek &= targets.shapesToSeek(masks)
	}
	if n <= 0 || (seek|follow)&s.mask == 0 {
		return false
	}

	n = min(n, keysPerStep)
	keys := s.words[int(s.keys)+s.from/2:][:(n+1)/2]
	if masks != nil {
		s.todo = matchKeys(keys, seek|follow)
	} else {
		s.todo = targets.matchKeys(keys, seek, follow)
	}
	// With an odd number of tuple sets, ignore the upper half of the last word.
	if n&1 == 1 {
		s.todo &= 1<<(n&63) - 1
	}

	// Prefetching pays only if more than one tuple set is selected.
	if s.todo&(s.todo-1) != 0 {
		s.prefetchLists()
	}
	return true
}

// matchKeys selects the forward tuple sets whose shape is in the given mask. It reads their keys, packed two
// per word, and sets bit i of the result if key i is selected. The loop avoids data-dependent branches, which
// the CPU would mispredict.
func matchKeys(keys []uint64, wanted ShapeMask) (selected uint64) {
	for i := len(keys) - 1; i >= 0; i-- {
		k := load(&keys[i])
		// The lowest bit of a key is 1 for a reverse tuple set, so &^ clears the result for such tuple sets.
		odd := uint64(wanted>>(k>>33&63)) &^ (k >> 32)
		even := uint64(wanted>>(k>>1&63)) &^ k
		selected = selected<<2 | (odd&1)<<1 | even&1
	}
	return selected
}

// matchKeys selects the forward tuple sets that a search must visit. It reads their keys, packed two per
// word, and sets bit i of the result if key i is selected. Shapes in the follow mask are always selected.
// Shapes in the seek mask are selected only if t has a target of the right kind.
func (t *Targets) matchKeys(keys []uint64, seek, follow ShapeMask) (selected uint64) {
	m := &t.masks
	// wanted holds the shapes to visit for each kind of subject.
	wanted := [subjectKinds]ShapeMask{
		m[0]&seek | follow, m[1]&seek | follow, m[2]&seek | follow, m[3]&seek | follow,
		m[4]&seek | follow, m[5]&seek | follow, m[6]&seek | follow, m[7]&seek | follow,
	}
	kinds, last := t.kinds, uint64(len(t.kinds)-1)
	for i := len(keys) - 1; i >= 0; i-- {
		k := load(&keys[i])
		odd, even := k>>33, k>>1
		odd = uint64(wanted[kinds[odd&last]&(subjectKinds-1)]>>(odd&63)) &^ (k >> 32)
		even = uint64(wanted[kinds[even&last]&(subjectKinds-1)]>>(even&63)) &^ k
		selected = selected<<2 | (odd&1)<<1 | even&1
	}
	return selected
}

// prefetchLists prefetches the lists of the selected tuple sets.
func (s *TupleSets) prefetchLists() {
	for todo := s.todo; todo != 0; todo &= todo - 1 {
		value := load(&s.words[s.values+uint32(s.from+bits.TrailingZeros64(todo))])
		if value >= isList && value < isBlock {
			prefetch.Line(unsafe.Pointer(&s.p.body[uint32(value)]))
		}
	}
}

// seek searches the current tuple set for any of the subjects, and sets s.hit if it finds one. The set must
// have more than one posting. Short sets are scanned, and long ones are searched through the pair index.
func (s *TupleSets) seek(subjects *objectSet) {
	if s.value < isBlock {
		list := uint64(uint32(s.value))
		if n := listHead(load(&s.p.body[list])).len(); n <= maxScanned {
			words := s.p.body[list+1 : list+1+uint64(n)]
			for i := range words {
				if y := posting(load(&words[i])); subjects.has(y.other()) {
					s.setHit(y)
					return
				}
			}
			return
		}
	}

	s.lookups += len(subjects.list) - 1
	for _, n := range subjects.list {
		if s.g.pair(s.object, s.shape, n) != 0 {
			s.hit = n
			s.plain = false
			return
		}
	}
}

func (s *TupleSets) setHit(y posting) { s.hit, s.plain = y.other(), s.isPlain(y) }

// isPlain reports whether y's tuple version is visible in the view and has no metadata, such as a caveat or
// an expiry.
func (s *TupleSets) isPlain(y posting) bool { return !y.isMarked() && y.ref() <= s.limit }

// Shape returns the shape of the current tuple set.
func (s *TupleSets) Shape() ShapeID { return s.shape }

// Hit returns a target that Next found in the current tuple set, or 0 if Next found none or did not search.
// Other targets may be present too. The second result is true if the tuple is known to be visible and has no
// caveat or expiry. If it is false, the caller must check the tuple with View.Find.
func (s *TupleSets) Hit() (obj ObjectID, plain bool) { return s.hit, s.plain }

// Lookups returns the number of lookups that Next has made since Open.
func (s *TupleSets) Lookups() int { return s.lookups }

// Only is a shortcut for tuple sets with a single tuple. It returns that tuple's subject if the tuple is
// visible and has neither a caveat nor an expiry. In all other cases it returns 0, and the caller must use
// Iter.
func (s *TupleSets) Only() ObjectID {
	if y := posting(s.value); s.value < isList && s.isPlain(y) {
		return y.other()
	}
	return 0
}

// Iter returns an iterator over the tuples of the current tuple set.
func (s *TupleSets) Iter() Iter {
	it := Iter{g: s.g, rev: s.rev, limit: s.limit, owner: s.object, key: keyOf(s.shape, forward)}
	it.set = s.g.postings(s.p, s.value)
	return it
}
