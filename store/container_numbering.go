package store

import (
	"maps"
	"slices"
	"sync"
)

// A numbering is a reference-counted interning table that assigns small positive numbers to keys. When a key
// loses its last holder, it is removed and its number can be reused. It is safe for concurrent use.
type numbering[K comparable] struct {
	// mu guards all other fields.
	mu      sync.RWMutex
	numbers map[K]uint32
	// entries is indexed by the number. The first element is never used.
	entries []numberedKey[K]
	// firstFree is where the search for a free number starts. All lower numbers are in use.
	firstFree int
	// peak is the largest size that the numbers map has had since it was allocated.
	peak int
}

// A numberedKey is a key and its reference count. If holders is 0, the number is free.
type numberedKey[K comparable] struct {
	key     K
	holders uint32
}

func newNumbering[K comparable]() *numbering[K] {
	return &numbering[K]{numbers: map[K]uint32{}, entries: make([]numberedKey[K], 1), firstFree: 1}
}

// acquire increments the reference count of key and returns the key's number. A new key gets the lowest free
// number, which keeps the tables indexed by these numbers small.
func (n *numbering[K]) acquire(key K) uint32 {
	n.mu.Lock()
	defer n.mu.Unlock()

	number, isKnown := n.numbers[key]
	if isKnown {
		n.entries[number].holders++
		return number
	}

	for n.firstFree < len(n.entries) && n.entries[n.firstFree].holders > 0 {
		n.firstFree++
	}
	if n.firstFree == len(n.entries) {
		n.entries = append(n.entries, numberedKey[K]{})
	}

	number = uint32(n.firstFree)
	n.entries[number] = numberedKey[K]{key: key, holders: 1}
	n.numbers[key] = number
	n.peak = max(n.peak, len(n.numbers))
	return number
}

// release decrements the reference count of the key with this number, and removes the key if the count
// reaches 0.
func (n *numbering[K]) release(number uint32) {
	n.mu.Lock()
	defer n.mu.Unlock()
	entry := &n.entries[number]
	entry.holders--
	if entry.holders > 0 {
		return
	}
	delete(n.numbers, entry.key)
	*entry = numberedKey[K]{}
	n.firstFree = min(n.firstFree, int(number))
	n.shrink()
}

// shrink releases unused memory, because maps and slices never shrink by themselves. Its amortized cost is
// constant. The caller must hold mu.
func (n *numbering[K]) shrink() {
	for len(n.entries) > 1 && n.entries[len(n.entries)-1].holders == 0 {
		n.entries = n.entries[:len(n.entries)-1]
	}
	if len(n.entries) < cap(n.entries)/4 {
		n.entries = slices.Clone(n.entries)
	}
	if len(n.numbers) < n.peak/4 {
		n.numbers = maps.Collect(maps.All(n.numbers))
		n.peak = len(n.numbers)
	}
}

// number returns the number of key, or 0 if it has none.
func (n *numbering[K]) number(key K) uint32 {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.numbers[key]
}

// key returns the key with this number, or the zero key if the number is 0 or free.
func (n *numbering[K]) key(number uint32) (key K) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if int(number) < len(n.entries) {
		key = n.entries[number].key
	}
	return key
}
