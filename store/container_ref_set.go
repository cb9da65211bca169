package store

// A refSet is a set of references, with one bit for each.
type refSet []uint64

// newRefSet returns an empty set that can hold references in the range [0, last].
func newRefSet(last uint32) refSet { return make(refSet, last/64+1) }

func (s refSet) add(ref uint32)      { s[ref/64] |= 1 << (ref % 64) }
func (s refSet) has(ref uint32) bool { return s[ref/64]&(1<<(ref%64)) != 0 }
