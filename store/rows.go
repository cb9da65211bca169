package store

import (
	"math/bits"
	"unsafe"

	"github.com/pemba-authz/pemba/internal/system/prefetch"
)

// Rows iterates over those rows of an object that are relevant to a search:
// rows of certain shapes, and rows that contain one of the target subjects.
//
//	var rows Rows
//	for rows.Open(&v, o); rows.Next(masks, &targets, seek, follow); {
//		... rows.Shape() ... rows.Hit() ... rows.Iter() ...
//	}
//
// It looks up the object once and visits each row once, in no particular order.
// Looking up the rows one by one would search the object's record each time.
type Rows struct {
	g       *generation
	p       *page
	words   []uint64 // contains the keys and values: p's records or its body
	keys    uint32   // index in words of the first keys, two per word
	values  uint32   // index in words of the first value
	n       int
	todo    uint64 // bit i is set if row from+i is still to be visited
	from    int
	value   uint64 // of the current row
	rev     uint64
	lookups int
	mask    ShapeMask
	limit   uint32
	node    ObjectID
	shape   ShapeID
	hit     ObjectID
	plain   bool
}

// keysPerStep is the number of rows whose keys are compared before their values
// are read.
const keysPerStep = 64

// Open starts with the rows of object in v.
func (r *Rows) Open(v *View, object ObjectID) {
	r.g, r.rev, r.limit, r.node = v.g, v.rev, v.limit, object
	r.todo, r.from, r.n, r.lookups, r.mask = 0, -keysPerStep, 0, 0, 0
	if object == 0 {
		return
	}
	p, at := v.g.nodes.at(object)
	r.p = p
	record := p.records[at : at+recordWords : at+recordWords]
	if second := load(&record[wordSecond]); second>>61 == isBlock>>61 {
		block := uint32(second)
		keys, values, n := p.blockAt(uint64(block))
		r.words, r.keys, r.values, r.n = p.body, uint32(keys), uint32(values), int(n)
		r.mask = ShapeMask(load(&p.body[block+1+uint32(forward)]))
		return
	}
	r.words, r.values, r.keys = p.records, uint32(at)+wordFirst, uint32(at)+wordKeys
	for k := load(&record[wordKeys]); k != 0; k >>= 32 {
		r.mask |= rowKey(k).maskIn(forward)
		r.n++
	}
}

// Close releases the references to the view's data.
func (r *Rows) Close() { r.g, r.p, r.words = nil, nil, nil }

// Mask returns the shapes of which the object may have tuples.
func (r *Rows) Mask() ShapeMask { return r.mask }

// Next advances to the next row whose shape is in follow, or whose shape is in
// seek and which contains a target; targets may be nil. It reports whether
// there is one. If masks is not nil, it must cover the shapes of follow and
// seek; Next may then also stop at rows of other shapes.
func (r *Rows) Next(masks *KindMasks, targets *Targets, seek, follow ShapeMask) bool {
	if targets == nil {
		targets = &emptyTargets
	}
	for {
		for r.todo == 0 {
			if !r.selectRows(masks, targets, seek, follow) {
				return false
			}
		}
		i := uint32(r.from + bits.TrailingZeros64(r.todo))
		r.todo &= r.todo - 1
		shape := rowKey(load(&r.words[r.keys+i>>1]) >> (32 * (i & 1))).shape()
		value := load(&r.words[r.values+i])
		if value>>61 == isBlock>>61 { // the node has got a third row since Open, and with it a block
			value = r.p.blockValue(uint64(uint32(value)), keyOf(shape, forward))
		}
		r.shape, r.value, r.hit = shape, value, 0
		if kind := targets.kindOf(shape); (targets.masks[kind] & seek).Has(shape) {
			r.lookups++
			if y, nodes := posting(value), &targets.nodes[kind]; value >= isList {
				r.seek(nodes)
			} else if nodes.has(y.node()) {
				r.setHit(y)
			}
		}
		if r.hit != 0 || follow.Has(shape) {
			return true
		}
	}
}

// selectRows selects the next rows whose shape is in follow, or in seek with a target
// of the right kind. It reports whether rows remain. The loops over the keys
// have no data-dependent branches, which would be mispredicted.
func (r *Rows) selectRows(masks *KindMasks, targets *Targets, seek, follow ShapeMask) bool {
	r.from += keysPerStep
	n := r.n - r.from
	if seek &= targets.mask; masks != nil {
		seek &= targets.in(masks)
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
	if n&1 == 1 { // the second half of the last word has no key
		r.todo &= 1<<(n&63) - 1
	}
	if r.todo&(r.todo-1) != 0 {
		r.prefetchLists()
	}
	return true
}

// matchKeys returns a bit for each key, two per word, that belongs to a forward row
// whose shape may be in wanted.
func matchKeys(keys []uint64, wanted ShapeMask) (due uint64) {
	for i := len(keys) - 1; i >= 0; i-- {
		k := load(&keys[i])
		odd := uint64(wanted>>(k>>33&63)) &^ (k >> 32)
		even := uint64(wanted>>(k>>1&63)) &^ k
		due = due<<2 | (odd&1)<<1 | even&1
	}
	return due
}

// matchKeys returns a bit for each key, two per word, that belongs to a forward row
// whose shape is in follow, or in seek with a target of the shape's kind.
func (s *Targets) matchKeys(keys []uint64, seek, follow ShapeMask) (due uint64) {
	m := &s.masks
	wanted := [subjectKinds]ShapeMask{ // by kind
		m[0]&seek | follow, m[1]&seek | follow, m[2]&seek | follow, m[3]&seek | follow,
		m[4]&seek | follow, m[5]&seek | follow, m[6]&seek | follow, m[7]&seek | follow,
	}
	kinds, last := s.kinds, uint64(len(s.kinds)-1)
	for i := len(keys) - 1; i >= 0; i-- {
		k := load(&keys[i])
		odd, even := k>>33, k>>1
		odd = uint64(wanted[kinds[odd&last]&(subjectKinds-1)]>>(odd&63)) &^ (k >> 32)
		even = uint64(wanted[kinds[even&last]&(subjectKinds-1)]>>(even&63)) &^ k
		due = due<<2 | (odd&1)<<1 | even&1
	}
	return due
}

// prefetchLists prefetches the lists of the selected rows.
func (r *Rows) prefetchLists() {
	for todo := r.todo; todo != 0; todo &= todo - 1 {
		value := load(&r.words[r.values+uint32(r.from+bits.TrailingZeros64(todo))])
		if value >= isList && value < isBlock {
			prefetch.Line(unsafe.Pointer(&r.p.body[uint32(value)]))
		}
	}
}

// seek looks for one of the nodes in a row with several postings.
func (r *Rows) seek(nodes *nodeSet) {
	if r.value < isBlock {
		list := uint64(uint32(r.value))
		if n := listHead(load(&r.p.body[list])).len(); n <= maxScanned {
			all := r.p.body[list+1 : list+1+uint64(n)]
			for i := range all {
				if y := posting(load(&all[i])); nodes.has(y.node()) {
					r.setHit(y)
					return
				}
			}
			return
		}
	}
	r.lookups += len(nodes.list) - 1
	for _, n := range nodes.list {
		if r.g.pair(r.node, r.shape, n) != 0 {
			r.hit, r.plain = n, false
			return
		}
	}
}

func (r *Rows) setHit(y posting) { r.hit, r.plain = y.node(), r.isPlain(y) }

func (r *Rows) isPlain(y posting) bool { return !y.isMarked() && y.ref() <= r.limit }

// Shape returns the shape of the current row.
func (r *Rows) Shape() ShapeID { return r.shape }

// Hit returns a target that the row contains, 0 if it found none or did not
// look. If plain, the tuple is visible and has neither caveat nor expiry;
// otherwise use Find. The row may contain other targets, too.
func (r *Rows) Hit() (n ObjectID, plain bool) { return r.hit, r.plain }

// Lookups returns the number of lookups that Next has made since Open.
func (r *Rows) Lookups() int { return r.lookups }

// Only returns the subject of the row's only tuple if the row has just one,
// which is visible and has neither caveat nor expiry. Otherwise it returns 0;
// use Iter.
func (r *Rows) Only() ObjectID {
	if y := posting(r.value); r.value < isList && r.isPlain(y) {
		return y.node()
	}
	return 0
}

// Iter iterates over the facts of the row.
func (r *Rows) Iter() Iter {
	it := Iter{g: r.g, rev: r.rev, limit: r.limit, node: r.node, key: keyOf(r.shape, forward)}
	it.row = r.g.postings(r.p, r.value)
	return it
}
