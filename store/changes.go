package store

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
)

// A changeKind tells whether a change log entry refers to a tuple version or a record version.
type changeKind uint8

const (
	// changeDelete is the deletion of a tuple version.
	changeDelete changeKind = iota + 1
	// changeRecord is a new version of a record, which may be a deletion.
	changeRecord
)

// change is the deletion of a tuple version, or a write or deletion of a
// record.
type change struct {
	rev  uint64
	ref  uint32
	kind changeKind
}

// A creation is a change log entry that records which tuple versions a revision created. The versions are
// numbered consecutively, so the entry stores only the first reference.
type creation struct {
	rev   uint64
	first uint32
}

// A changeLog lists a tenant's changes above the horizon, ordered by revision. Watches read from it. It is
// also the only place that records when each tuple version was created. For a version that predates the log,
// all that is known is that its revision is at most l.floor.
type changeLog struct {
	// mu guards all fields except newest.
	mu        sync.RWMutex
	creations queue[creation]
	changes   queue[change]
	// floor is the newest revision that has been trimmed from the log. All later changes are present.
	floor uint64
	// newest is a copy of the latest creation, so that views of recent revisions can be opened without the
	// lock. The writer stores it before it publishes the first tuple version of that revision.
	newest atomic.Pointer[newestCreation]
}

// newestCreation is the latest creation in a change log.
type newestCreation struct {
	creation
	// previousRevision is the revision of the previous creation, or 0 if there was none.
	previousRevision uint64
}

// created records that revision rev is about to create the tuple version ref. Only the first call
// for a revision has an effect.
func (l *changeLog) created(rev uint64, ref uint32) {
	n := l.newest.Load()
	if n != nil && n.rev == rev {
		return
	}
	next := &newestCreation{creation: creation{rev: rev, first: ref}}
	if n != nil {
		next.previousRevision = n.rev
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.creations.add(next.creation)
	l.newest.Store(next)
}

// newestRev returns the newest revision that created tuple versions, or 0 if none is known.
func (l *changeLog) newestRev() uint64 {
	if n := l.newest.Load(); n != nil {
		return n.rev
	}
	return 0
}

func (l *changeLog) add(c change) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changes.add(c)
}

// trim removes the creations and changes at or below the horizon. It calls onTrimmed with each
// removed change and its sequence number in l.changes.
func (l *changeLog) trim(horizon uint64, onTrimmed func(number uint64, c change)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.floor = max(l.floor, horizon)
	for l.creations.n > 0 && l.creations.at(0).rev <= horizon {
		l.creations.drop()
	}
	for l.changes.n > 0 && l.changes.at(0).rev <= horizon {
		onTrimmed(l.changes.first, l.changes.at(0))
		l.changes.drop()
	}
}

// limit returns the reference of the newest tuple version that was created at or before rev. ok is
// false if the change log no longer reaches back to rev.
func (g *generation) limit(rev uint64) (ref uint32, ok bool) {
	// Read the length before log.newest. The writer stores them in the opposite order, so newest is
	// guaranteed to cover every version that the length includes.
	ref = g.versions.len()
	newest := g.log.newest.Load()
	switch {
	case newest == nil || newest.rev <= rev:
		return ref, true
	case newest.previousRevision <= rev:
		return newest.first - 1, true
	}
	g.log.mu.RLock()
	defer g.log.mu.RUnlock()
	if rev < g.log.floor {
		return 0, false
	}
	i := g.log.creations.search(func(s creation) bool { return s.rev > rev })
	return g.log.creations.at(i).first - 1, true
}

// createdAt returns the revision that created the tuple version ref, or 0 if that revision has been
// trimmed from the log.
func (l *changeLog) createdAt(ref uint32) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if i := l.creations.search(func(s creation) bool { return s.first > ref }); i > 0 {
		return l.creations.at(i - 1).rev
	}
	return 0
}

// creationTimes is a cursor for looking up the revision that created each tuple version. It works on a copy
// of the change log. Versions must be looked up in ascending order.
type creationTimes struct {
	creations queue[creation]
	next      int
}

// creationTimes returns a cursor over the current creations. The cursor may be used while the writer
// changes the log.
func (l *changeLog) creationTimes() creationTimes {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return creationTimes{creations: l.creations.clone()}
}

// createdAt returns the revision that created the tuple version ref, or 0 if that revision had been trimmed
// from the log. ref must not be lower than in the previous call.
func (t *creationTimes) createdAt(ref uint32) uint64 {
	for t.next < t.creations.n && t.creations.at(t.next).first <= ref {
		t.next++
	}
	if t.next == 0 {
		return 0
	}
	return t.creations.at(t.next - 1).rev
}

// revChanges holds the changes of one revision. The tuple versions that it created are the range [first,
// last], which is empty if last < first.
type revChanges struct {
	rev         uint64
	first, last uint32
	changes     []change
	// decoded is the revision's cached net effect, or nil. If it is set, changes is empty.
	decoded *decodedRevision
}

// created reports whether this revision created the tuple version ref. It returns false if ref is 0.
func (c *revChanges) created(ref uint32) bool { return c.first <= ref && ref <= c.last }

func (c *revChanges) len() int { return int(c.last+1-c.first) + len(c.changes) }

// maxChangesRead limits how many changes are copied at a time while the log is locked. A revision is never
// split, so a large revision can exceed the limit.
const maxChangesRead = 1024

// changesBetween returns the changes of the revisions in (after, until], oldest first. It returns only whole
// revisions, and stops once it has at least maxCount changes. more reports whether it stopped before the end
// of the range. ok is false if part of the range has been trimmed.
//
// If isShared is true, a revision that is cached in g.decoded is returned in decoded form, and its changes
// are not copied.
func (g *generation) changesBetween(after, until uint64, maxCount int, isShared bool) (out []revChanges, more, ok bool) {
	l := &g.log
	l.mu.RLock()
	defer l.mu.RUnlock()
	if after < l.floor {
		return nil, false, false
	}

	// Merge the creations (index i) and the other changes (index j) by revision.
	i := l.creations.search(func(s creation) bool { return s.rev > after })
	j := l.changes.search(func(c change) bool { return c.rev > after })
	for n := 0; ; {
		rev := min(l.revAt(i), l.changeRevAt(j))
		if rev > until {
			return out, false, true
		}
		if n >= maxCount {
			return out, true, true
		}

		c := revChanges{rev: rev, first: 1}
		if l.revAt(i) == rev {
			c.first = l.creations.at(i).first
			c.last = g.versions.len()
			i++
			if i < l.creations.n {
				c.last = l.creations.at(i).first - 1
			}
		}

		if isShared && l.changeRevAt(j+minSharedChanges-1) == rev {
			c.decoded = g.decoded.find(rev)
		}
		if c.decoded != nil {
			end := l.changes.search(func(c change) bool { return c.rev > rev })
			n += end - j
			j = end
		}
		for ; l.changeRevAt(j) == rev; j++ {
			c.changes = append(c.changes, l.changes.at(j))
		}

		out = append(out, c)
		n += c.len()
	}
}

// revAt returns the revision of creation i, or the largest uint64 if i is past the last creation.
func (l *changeLog) revAt(i int) uint64 {
	if i < l.creations.n {
		return l.creations.at(i).rev
	}
	return ^uint64(0)
}

// changeRevAt returns the revision of change i, or the largest uint64 if i is past the last change.
func (l *changeLog) changeRevAt(i int) uint64 {
	if i < l.changes.n {
		return l.changes.at(i).rev
	}
	return ^uint64(0)
}

func (l *changeLog) len() int {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.creations.n + l.changes.n
}

// sortChanges sorts by revision, kind and reference.
func sortChanges(changes []change) {
	slices.SortFunc(changes, func(a, b change) int {
		return cmp.Or(cmp.Compare(a.rev, b.rev), cmp.Compare(a.kind, b.kind), cmp.Compare(a.ref, b.ref))
	})
}
