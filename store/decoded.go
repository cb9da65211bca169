package store

import (
	"sync"
	"sync/atomic"
	"weak"
)

// minSharedChanges is the number of changes from which sharing a decoded revision is cheaper than decoding it again.
const minSharedChanges = 8

// decodedRevisions lets the watches of a tenant share the net effect of its recent revisions. The pointers are weak,
// so the garbage collector frees a revision that nobody is reading, and the cache needs no budget.
type decodedRevisions struct {
	// mu guards byRevision.
	mu         sync.Mutex
	byRevision map[uint64]weak.Pointer[decodedRevision]
}

// decodedRevision is the net effect of one revision. isDone is set once the call of once has stored it.
type decodedRevision struct {
	once   sync.Once
	isDone atomic.Bool
	effect Revision
}

// find returns the entry of a revision if it has been decoded, and otherwise nil.
func (d *decodedRevisions) find(rev uint64) *decodedRevision {
	d.mu.Lock()
	defer d.mu.Unlock()
	if entry := d.byRevision[rev].Value(); entry != nil && entry.isDone.Load() {
		return entry
	}
	return nil
}

// get returns the net effect of a revision. It calls decode unless another caller has done so, or is doing so.
func (d *decodedRevisions) get(rev uint64, decode func() Revision) Revision {
	entry := d.entry(rev)
	entry.once.Do(func() {
		entry.effect = decode()
		entry.isDone.Store(true)
	})
	return entry.effect
}

// entry returns the entry of a revision, and adds one if there is none.
func (d *decodedRevisions) entry(rev uint64) *decodedRevision {
	d.mu.Lock()
	defer d.mu.Unlock()
	entry := d.byRevision[rev].Value()
	if entry != nil {
		return entry
	}
	const maxEntries = 256
	if d.byRevision == nil || len(d.byRevision) == maxEntries {
		d.byRevision = map[uint64]weak.Pointer[decodedRevision]{}
	}
	entry = new(decodedRevision)
	d.byRevision[rev] = weak.Make(entry)
	return entry
}
