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
func (t *numbering[K]) acquire(key K) uint32 {
	t.mu.Lock()
	defer t.mu.Unlock()

	number, isKnown := t.numbers[key]
	if isKnown {
		t.entries[number].holders++
		return number
	}

	for t.firstFree < len(t.entries) && t.entries[t.firstFree].holders > 0 {
		t.firstFree++
	}
	if t.firstFree == len(t.entries) {
		t.entries = append(t.entries, numberedKey[K]{})
	}

	number = uint32(t.firstFree)
	t.entries[number] = numberedKey[K]{key: key, holders: 1}
	t.numbers[key] = number
	t.peak = max(t.peak, len(t.numbers))
	return number
}

// release decrements the reference count of the key with this number, and removes the key if the count
// reaches 0.
func (t *numbering[K]) release(number uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	entry := &t.entries[number]
	entry.holders--
	if entry.holders > 0 {
		return
	}
	delete(t.numbers, entry.key)
	*entry = numberedKey[K]{}
	t.firstFree = min(t.firstFree, int(number))
	t.shrink()
}

// shrink releases unused memory, because maps and slices never shrink by themselves. Its amortized cost is
// constant. The caller must hold mu.
func (t *numbering[K]) shrink() {
	for len(t.entries) > 1 && t.entries[len(t.entries)-1].holders == 0 {
		t.entries = t.entries[:len(t.entries)-1]
	}
	if len(t.entries) < cap(t.entries)/4 {
		t.entries = slices.Clone(t.entries)
	}
	if len(t.numbers) < t.peak/4 {
		t.numbers = maps.Collect(maps.All(t.numbers))
		t.peak = len(t.numbers)
	}
}

// number returns the number of key, or 0 if it has none.
func (t *numbering[K]) number(key K) uint32 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.numbers[key]
}

// key returns the key with this number, or the zero key if the number is 0 or free.
func (t *numbering[K]) key(number uint32) (key K) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if int(number) < len(t.entries) {
		key = t.entries[number].key
	}
	return key
}
