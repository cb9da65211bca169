package graph

import "github.com/pemba-authz/pemba/store"

// table is a hash table that assigns the numbers 0, 1, 2, ... to (program, object) pairs. It uses open
// addressing, and can be emptied in constant time.
type table struct {
	// len(slots) is a power of two. At most half of the slots are in use.
	slots []slot
	// A slot is in use if its epoch matches this one. Incrementing epoch therefore empties the table.
	epoch uint32
	// n is the number of pairs.
	n int32
}

type slot struct {
	epoch   uint32
	number  int32
	program int32
	object  store.ObjectID
}

// reset empties the table. It must be called before the first use.
func (t *table) reset() {
	t.epoch++
	// If the epoch has wrapped around, stale slots could appear to be in use. Allocate fresh slots.
	if t.epoch == 0 || t.slots == nil {
		const minSlots = 64
		t.slots = make([]slot, max(minSlots, len(t.slots)))
		t.epoch = 1
	}
	t.n = 0
}

// find returns the number of a pair. It reports false if there is none.
func (t *table) find(program int32, object store.ObjectID) (number int32, ok bool) {
	s := t.slot(program, object)
	return s.number, s.epoch == t.epoch
}

// add returns the number of a pair, and assigns the next number if the pair is new.
func (t *table) add(program int32, object store.ObjectID) (number int32, isNew bool) {
	s := t.slot(program, object)
	if s.epoch == t.epoch {
		return s.number, false
	}

	if 2*int(t.n) >= len(t.slots) {
		// Double the table and insert the pairs again.
		old := t.slots
		t.slots = make([]slot, 2*len(old))
		for i := range old {
			if old[i].epoch == t.epoch {
				*t.slot(old[i].program, old[i].object) = old[i]
			}
		}
		s = t.slot(program, object)
	}

	*s = slot{epoch: t.epoch, number: t.n, program: program, object: object}
	t.n++
	return s.number, true
}

// slot returns the slot that holds a pair, or else the empty slot in which to insert it.
func (t *table) slot(program int32, object store.ObjectID) *slot {
	mask := uint64(len(t.slots) - 1)
	// This is Fibonacci hashing: the multiplier is 2^64 divided by the golden ratio.
	hash := (uint64(uint32(program))<<32 | uint64(object)) * 0x9e3779b97f4a7c15 >> 32
	for i := hash & mask; ; i = (i + 1) & mask {
		if s := &t.slots[i]; s.epoch != t.epoch || (s.object == object && s.program == program) {
			return s
		}
	}
}
