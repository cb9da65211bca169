package store

import (
	"hash/maphash"
	"math/bits"
	"sync"

	"github.com/pemba-authz/pemba/tuple"
)

// FirstDuplicate looks for two updates with the same tuple key. It returns the index of the first
// update that repeats a key, and the index of the earlier update with that key. ok is false if all
// keys are distinct.
func FirstDuplicate(updates []Update) (index, earlier int, ok bool) {
	if len(updates) <= maxPairwise {
		for index := range updates {
			for earlier := range updates[:index] {
				if sameKey(&updates[index].Tuple, &updates[earlier].Tuple) {
					return index, earlier, true
				}
			}
		}
		return 0, 0, false
	}

	s := keySets.Get().(*keySet)
	defer keySets.Put(s)
	s.reset(len(updates))
	for index := range updates {
		if earlier, ok := s.add(updates, index); ok {
			return index, earlier, true
		}
	}
	return 0, 0, false
}

// FirstDuplicate compares all pairs if there are at most maxPairwise updates. For more updates, a hash table
// is faster.
const maxPairwise = 8

func sameKey(a, b *tuple.Tuple) bool {
	return a.Object == b.Object && a.Relation == b.Relation && a.Subject == b.Subject
}

// A keySet is a hash set of the tuple keys in a list of updates. It is smaller than a Go map, which would
// store the keys themselves and outgrow the CPU cache.
//
// The set uses open addressing. The number of slots is a power of two, and at most half of them are
// used. A slot holds the upper 32 bits of the key's hash, followed by the update's index plus 1.
type keySet struct{ slots []uint64 }

var keySets = sync.Pool{New: func() any { return new(keySet) }}

// reset empties the set and sizes it for n keys.
func (s *keySet) reset(n int) {
	size := 1 << bits.Len(uint(2*n))
	if size <= cap(s.slots) {
		s.slots = s.slots[:size]
		clear(s.slots)
	} else {
		s.slots = make([]uint64, size)
	}
}

// add adds the key of updates[index] to the set. If the key is already there, add returns the index of
// the update that added it, and true.
func (s *keySet) add(updates []Update, index int) (earlier int, ok bool) {
	t := &updates[index].Tuple
	h := hashTupleKey(t)
	mask := uint64(len(s.slots) - 1)
	for i := h & mask; ; i = (i + 1) & mask {
		slot := s.slots[i]
		if slot == 0 {
			s.slots[i] = h>>32<<32 | uint64(index+1)
			return 0, false
		}
		if slot>>32 == h>>32 {
			earlier = int(uint32(slot)) - 1
			if sameKey(t, &updates[earlier].Tuple) {
				return earlier, true
			}
		}
	}
}

func hashTupleKey(t *tuple.Tuple) uint64 {
	h := mix(maphash.String(hashSeed, t.Object.Type), maphash.String(hashSeed, t.Object.ID), maphash.String(hashSeed, t.Relation))
	h = mix(h, maphash.String(hashSeed, t.Subject.Type), maphash.String(hashSeed, t.Subject.ID))
	return mix(h, maphash.String(hashSeed, t.Subject.Relation), mixSeed)
}
