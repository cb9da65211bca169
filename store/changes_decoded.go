package store

import (
	"sync"
	"sync/atomic"
	"weak"
)

// A decoded revision is shared between watches only if it has at least minSharedChanges changes. Smaller
// revisions are cheaper to decode again.
const minSharedChanges = 8

// decodedRevisions caches the decoded changes of a tenant's recent revisions, so that concurrent watches
// decode each revision only once. The pointers are weak, so the garbage collector frees a revision that
// nobody is reading, and the cache needs no memory limit.
type decodedRevisions struct {
	// mu guards byRevision.
	mu         sync.Mutex
	byRevision map[uint64]weak.Pointer[decodedRevision]
}

// A decodedRevision caches the net effect of one revision. The effect is computed only once. isDone reports
// whether it is ready.
type decodedRevision struct {
	once   sync.Once
	isDone atomic.Bool
	effect Revision
}

// find returns the cache entry for rev, or nil if rev has not been decoded yet.
func (d *decodedRevisions) find(rev uint64) *decodedRevision {
	d.mu.Lock()
	defer d.mu.Unlock()
	if entry := d.byRevision[rev].Value(); entry != nil && entry.isDone.Load() {
		return entry
	}
	return nil
}

// get returns the net effect of a revision. Only the first caller runs decode. Concurrent callers wait for
// its result.
func (d *decodedRevisions) get(rev uint64, decode func() Revision) Revision {
	entry := d.entry(rev)
	entry.once.Do(func() {
		entry.effect = decode()
		entry.isDone.Store(true)
	})
	return entry.effect
}

// entry returns the cache entry for rev, creating it if necessary.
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
