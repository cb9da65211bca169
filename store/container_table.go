package store

import (
	"math/bits"
	"sync/atomic"
)

// A table is a hash index that maps 64-bit hashes to slab references. It uses open addressing with linear
// probing. A slot holds a reference and the upper 32 bits of its hash, called the tag. The table stores no
// keys, so the caller must compare the key of each candidate. Entries are never removed. There may be one
// writer, and readers need no lock.
//
// A tag's home slot is proportional to its value, so the slots are almost sorted by tag. As a result, the
// table can grow by any factor in one sequential pass, without rehashing the keys.
type table struct {
	// slots is nil while the table is empty. A free slot is 0. To grow the table, the writer fills a
	// new array and then stores the pointer.
	slots atomic.Pointer[[]atomic.Uint64]
	// used is the number of entries. Only the writer accesses it.
	used int
}

// smallTable is the number of slots in a new table.
const smallTable = 8

// nextTableSize returns the number of slots after a table with n slots has grown. Small tables
// double. Large tables grow by a quarter, which wastes less memory.
func nextTableSize(n int) int {
	const largeTable = 1 << 12
	if n < largeTable {
		return max(smallTable, 2*n)
	}
	return n + n/4
}

// isFull reports whether a table is at least 3/4 full, and so must grow before the next insertion. A table
// must never fill up completely, because a search stops only at a free slot.
func isFull(used, slots int) bool { return used*4 >= slots*3 }

// homeSlot returns the slot at which the search for tag begins in a table with n slots.
func homeSlot(tag uint32, n int) int {
	return int(uint64(tag) * uint64(n) >> 32)
}

// A probe iterates over the table entries that may match a hash. It is small enough to stay in registers.
type probe struct {
	slots *[]atomic.Uint64
	index int
	tag   uint32
}

// probe starts a search for the hash h.
func (t *table) probe(h uint64) probe {
	p, tag := t.slots.Load(), uint32(h>>32)
	if p == nil {
		return probe{slots: &noSlots}
	}
	return probe{slots: p, index: homeSlot(tag, len(*p)), tag: tag}
}

// noSlots is the slot array of an empty table.
var noSlots []atomic.Uint64

// next returns the next reference whose tag matches, or 0 when there is none.
func (p *probe) next() uint32 {
	slots := *p.slots
	for i := p.index; i < len(slots); {
		s := slots[i].Load()
		i++
		if i == len(slots) {
			i = 0
		}
		if s == 0 || uint32(s>>32) == p.tag {
			p.index = i
			return uint32(s)
		}
	}
	return 0
}

// insert adds a reference under h.
func (t *table) insert(h uint64, ref uint32) {
	p := t.slots.Load()
	if p == nil || isFull(t.used, len(*p)) {
		p = t.grow(p)
	}
	put(*p, uint32(h>>32), ref)
	t.used++
}

// build fills an empty table in bulk. Each value holds a tag and a reference, in the same layout as a slot.
// The table ends up the same size as with individual insertions. If isEqual reports that two entries are
// duplicates, build stops and returns the later one. Otherwise it returns 0.
func (t *table) build(values []uint64, isEqual func(a, b uint32) bool) (duplicate uint32) {
	if len(values) == 0 {
		return 0
	}

	size := smallTable
	for isFull(len(values)-1, size) {
		size = nextTableSize(size)
	}
	slots := make([]atomic.Uint64, size)
	t.slots.Store(&slots)

	for _, value := range values {
		p := t.probe(value)
		for other := p.next(); other != 0; other = p.next() {
			if isEqual(other, uint32(value)) {
				return uint32(value)
			}
		}
		put(slots, uint32(value>>32), uint32(value))
		t.used++
	}
	return 0
}

// replace changes the entry for hash h from one reference to another. The old reference must be in the table.
func (t *table) replace(h uint64, old, ref uint32) {
	slots := *t.slots.Load()
	tag := uint32(h >> 32)
	i := homeSlot(tag, len(slots))
	for uint32(slots[i].Load()) != old {
		i++
		if i == len(slots) {
			i = 0
		}
	}
	slots[i].Store(uint64(tag)<<32 | uint64(ref))
}

// grow replaces the slot array with a larger copy, and returns the copy. The old array may be nil.
func (t *table) grow(old *[]atomic.Uint64) *[]atomic.Uint64 {
	if old == nil {
		old = new([]atomic.Uint64)
	}
	slots := make([]atomic.Uint64, nextTableSize(len(*old)))
	for i := range *old {
		if s := (*old)[i].Load(); s != 0 {
			put(slots, uint32(s>>32), uint32(s))
		}
	}
	t.slots.Store(&slots)
	return &slots
}

// put stores an entry in the first free slot at or after the home slot of tag.
func put(slots []atomic.Uint64, tag, ref uint32) {
	i := homeSlot(tag, len(slots))
	for slots[i].Load() != 0 {
		i++
		if i == len(slots) {
			i = 0
		}
	}
	slots[i].Store(uint64(tag)<<32 | uint64(ref))
}

// mix hashes two words. seed differs per process, so clients cannot choose IDs
// that collide.
func mix(seed, a, b uint64) uint64 {
	hi, lo := bits.Mul64(a^seed, b^0x9e3779b97f4a7c15)
	hi, lo = bits.Mul64(hi^lo^seed, 0xd6e8feb86659fd93)
	return hi ^ lo
}
