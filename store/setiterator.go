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

// Open positions r before the first tuple set of object in v.
func (r *TupleSets) Open(v *View, object ObjectID) {
	r.g = v.g
	r.rev = v.rev
	r.limit = v.limit
	r.object = object
	r.todo = 0
	r.n = 0
	r.lookups = 0
	r.mask = 0
	// The first call to selectTupleSets advances r.from to 0.
	r.from = -keysPerStep
	if object == 0 {
		return
	}

	p, at := v.g.objects.at(object)
	r.p = p
	header := p.headers[at : at+headerWords : at+headerWords]
	if second := load(&header[wordSecond]); second>>tagShift == isBlock>>tagShift {
		block := uint32(second)
		keys, values, n := p.blockAt(uint64(block))
		r.words = p.body
		r.keys, r.values = uint32(keys), uint32(values)
		r.n = int(n)
		r.mask = ShapeMask(load(&p.body[block+1+uint32(forward)]))
		return
	}

	// Without a block, the tuple sets are in the header.
	r.words = p.headers
	r.keys, r.values = uint32(at)+wordKeys, uint32(at)+wordFirst
	for k := load(&header[wordKeys]); k != 0; k >>= 32 {
		r.mask |= tupleSetKey(k).maskIn(forward)
		r.n++
	}
}

// Close releases the references to the view's data.
func (r *TupleSets) Close() { r.g, r.p, r.words = nil, nil, nil }

// Mask returns a mask that includes the shapes of all of the object's tuples.
func (r *TupleSets) Mask() ShapeMask { return r.mask }

// Next advances to the next matching tuple set and reports whether there is one. A tuple set matches if:
//
//   - its shape is in the follow mask, or
//   - its shape is in the seek mask and it contains one of the targets.
//
// targets may be nil. The KindMasks argument is optional and speeds up the selection. If it is not nil, it
// must cover every shape in seek and follow, and Next may also stop at tuple sets of other shapes.
func (r *TupleSets) Next(masks *KindMasks, targets *Targets, seek, follow ShapeMask) bool {
	if targets == nil {
		targets = &emptyTargets
	}
	for {
		for r.todo == 0 {
			if !r.selectTupleSets(masks, targets, seek, follow) {
				return false
			}
		}

		// Take the next selected tuple set. Each word holds two keys.
		i := uint32(r.from + bits.TrailingZeros64(r.todo))
		r.todo &= r.todo - 1
		shape := tupleSetKey(load(&r.words[r.keys+i>>1]) >> (32 * (i & 1))).shape()
		value := load(&r.words[r.values+i])
		// The writer may have moved the object's tuple sets from its header into a block since Open. If so,
		// this word now points to the block, and the value must be looked up there.
		if value>>tagShift == isBlock>>tagShift {
			value = r.p.blockValue(uint64(uint32(value)), keyOf(shape, forward))
		}
		r.shape = shape
		r.value = value
		r.hit = 0

		if kind := targets.kindOf(shape); (targets.masks[kind] & seek).Has(shape) {
			r.lookups++
			subjects := &targets.subjects[kind]
			if y := posting(value); value >= isList {
				r.seek(subjects)
			} else if subjects.has(y.other()) {
				r.setHit(y)
			}
		}

		if r.hit != 0 || follow.Has(shape) {
			return true
		}
	}
}

// selectTupleSets examines the next keysPerStep tuple sets, and sets a bit in r.todo for each that could
// match. See Next for the arguments. It returns false if no remaining tuple set can match.
func (r *TupleSets) selectTupleSets(masks *KindMasks, targets *Targets, seek, follow ShapeMask) bool {
	r.from += keysPerStep
	n := r.n - r.from
	seek &= targets.mask
	if masks != nil {
		seek &= targets.shapesToSeek(masks)
	}
	if n <= 0 || (seek|follow)&r.mask == 0 {
		return false
	}

	n = min(n, keysPerStep)
	keys := r.words[int(r.keys)+r.from/2:][:(n+1)/2]
	if masks != nil {
		r.todo = matchKeys(keys, seek|follow)
	} else {
		r.todo = targets.matchKeys(keys, seek, follow)
	}
	// With an odd number of tuple sets, ignore the upper half of the last word.
	if n&1 == 1 {
		r.todo &= 1<<(n&63) - 1
	}

	// Prefetching pays only if more than one tuple set is selected.
	if r.todo&(r.todo-1) != 0 {
		r.prefetchLists()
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
// Shapes in the seek mask are selected only if s has a target of the right kind.
func (s *Targets) matchKeys(keys []uint64, seek, follow ShapeMask) (selected uint64) {
	m := &s.masks
	// wanted holds the shapes to visit for each kind of subject.
	wanted := [subjectKinds]ShapeMask{
		m[0]&seek | follow, m[1]&seek | follow, m[2]&seek | follow, m[3]&seek | follow,
		m[4]&seek | follow, m[5]&seek | follow, m[6]&seek | follow, m[7]&seek | follow,
	}
	kinds, last := s.kinds, uint64(len(s.kinds)-1)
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
func (r *TupleSets) prefetchLists() {
	for todo := r.todo; todo != 0; todo &= todo - 1 {
		value := load(&r.words[r.values+uint32(r.from+bits.TrailingZeros64(todo))])
		if value >= isList && value < isBlock {
			prefetch.Line(unsafe.Pointer(&r.p.body[uint32(value)]))
		}
	}
}

// seek searches the current tuple set for any of the subjects, and sets r.hit if it finds one. The set must
// have more than one posting. Short sets are scanned, and long ones are searched through the pair index.
func (r *TupleSets) seek(subjects *objectSet) {
	if r.value < isBlock {
		list := uint64(uint32(r.value))
		if n := listHead(load(&r.p.body[list])).len(); n <= maxScanned {
			words := r.p.body[list+1 : list+1+uint64(n)]
			for i := range words {
				if y := posting(load(&words[i])); subjects.has(y.other()) {
					r.setHit(y)
					return
				}
			}
			return
		}
	}

	r.lookups += len(subjects.list) - 1
	for _, n := range subjects.list {
		if r.g.pair(r.object, r.shape, n) != 0 {
			r.hit = n
			r.plain = false
			return
		}
	}
}

func (r *TupleSets) setHit(y posting) { r.hit, r.plain = y.other(), r.isPlain(y) }

// isPlain reports whether y's tuple version is visible in the view and has no metadata, such as a caveat or
// an expiry.
func (r *TupleSets) isPlain(y posting) bool { return !y.isMarked() && y.ref() <= r.limit }

// Shape returns the shape of the current tuple set.
func (r *TupleSets) Shape() ShapeID { return r.shape }

// Hit returns a target that Next found in the current tuple set, or 0 if Next found none or did not search.
// Other targets may be present too. The second result is true if the tuple is known to be visible and has no
// caveat or expiry. If it is false, the caller must check the tuple with View.Find.
func (r *TupleSets) Hit() (obj ObjectID, plain bool) { return r.hit, r.plain }

// Lookups returns the number of lookups that Next has made since Open.
func (r *TupleSets) Lookups() int { return r.lookups }

// Only is a shortcut for tuple sets with a single tuple. It returns that tuple's subject if the tuple is
// visible and has neither a caveat nor an expiry. In all other cases it returns 0, and the caller must use
// Iter.
func (r *TupleSets) Only() ObjectID {
	if y := posting(r.value); r.value < isList && r.isPlain(y) {
		return y.other()
	}
	return 0
}

// Iter returns an iterator over the tuples of the current tuple set.
func (r *TupleSets) Iter() Iter {
	it := Iter{g: r.g, rev: r.rev, limit: r.limit, owner: r.object, key: keyOf(r.shape, forward)}
	it.set = r.g.postings(r.p, r.value)
	return it
}
