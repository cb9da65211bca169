package store

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
)

type changeKind uint8

const (
	changeDelete changeKind = iota + 1 // ref is a fact
	changeRecord                       // ref is a record version
)

// change is the deletion of a tuple version, or a write or deletion of a
// record.
type change struct {
	rev  uint64
	ref  uint32
	kind changeKind
}

// creation says that revision rev created facts, the first of which is first.
// The facts of one revision have consecutive references.
type creation struct {
	rev   uint64
	first uint32
}

// changeLog lists the changes above the horizon, ordered by revision. It is the
// only source for the revision that created a fact; facts older than the list
// were created at or below its floor. mu guards all fields but newest.
type changeLog struct {
	mu        sync.RWMutex
	creations queue[creation]
	changes   queue[change]
	floor     uint64 // changes at or below floor have been trimmed, later ones are complete
	// newest lets views at the newest revisions avoid the lock. It is stored
	// before readers can see the first fact of its revision.
	newest atomic.Pointer[newestCreation]
}

type newestCreation struct {
	creation
	before uint64 // revision of the creation before it, 0 if there was none
}

// created records that rev is about to create a fact, whose reference is ref.
func (l *changeLog) created(rev uint64, ref uint32) {
	n := l.newest.Load()
	if n != nil && n.rev == rev {
		return
	}
	next := &newestCreation{creation: creation{rev, ref}}
	if n != nil {
		next.before = n.rev
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.creations.add(next.creation)
	l.newest.Store(next)
}

// newestRev returns the newest revision that created facts, 0 if it has none.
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

// trim removes the changes at or below the horizon, and calls gone for each
// that is not a creation.
func (l *changeLog) trim(horizon uint64, gone func(number uint64, c change)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.floor = max(l.floor, horizon)
	for l.creations.n > 0 && l.creations.at(0).rev <= horizon {
		l.creations.drop()
	}
	for l.changes.n > 0 && l.changes.at(0).rev <= horizon {
		gone(l.changes.first, l.changes.at(0))
		l.changes.drop()
	}
}

// limit returns the newest fact that a view at rev can see. ok is false if the
// change log no longer reaches back to rev.
func (g *generation) limit(rev uint64) (ref uint32, ok bool) {
	ref = g.facts.len() // must be read before newest
	newest := g.log.newest.Load()
	switch {
	case newest == nil || newest.rev <= rev:
		return ref, true
	case newest.before <= rev:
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

// createdAt returns the revision that created a fact, 0 if it is at or below
// the floor.
func (l *changeLog) createdAt(ref uint32) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if i := l.creations.search(func(s creation) bool { return s.first > ref }); i > 0 {
		return l.creations.at(i - 1).rev
	}
	return 0
}

// creationTimes returns the revisions that created facts, for callers that ask
// in ascending order of references.
type creationTimes struct {
	creations queue[creation]
	next      int
}

// creationTimes returns a copy that may be used concurrently with the writer.
func (l *changeLog) creationTimes() creationTimes {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return creationTimes{creations: l.creations.clone()}
}

// of returns the revision that created a fact, 0 if it is at or below the
// floor.
func (a *creationTimes) of(ref uint32) uint64 {
	for a.next < a.creations.n && a.creations.at(a.next).first <= ref {
		a.next++
	}
	if a.next == 0 {
		return 0
	}
	return a.creations.at(a.next - 1).rev
}

// revChanges holds the changes of one revision. It created the facts first to
// last; if last < first, it created none.
type revChanges struct {
	rev         uint64
	first, last uint32
	changes     []change
}

// created reports whether this revision created the fact ref; false for 0.
func (c *revChanges) created(ref uint32) bool { return c.first <= ref && ref <= c.last }

func (c *revChanges) len() int { return int(c.last+1-c.first) + len(c.changes) }

// maxChangesRead bounds how many changes are copied under the lock, unless a
// single revision has more.
const maxChangesRead = 1024

// changesBetween returns the changes of the revisions in (after, until], oldest
// first. It returns whole revisions and stops once it has at least maxCount
// changes; more says that there are others. ok is false if changes after
// "after" have been trimmed.
func (g *generation) changesBetween(after, until uint64, maxCount int) (out []revChanges, more, ok bool) {
	l := &g.log
	l.mu.RLock()
	defer l.mu.RUnlock()
	if after < l.floor {
		return nil, false, false
	}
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
			c.first, c.last = l.creations.at(i).first, g.facts.len()
			if i++; i < l.creations.n {
				c.last = l.creations.at(i).first - 1
			}
		}
		for ; l.changeRevAt(j) == rev; j++ {
			c.changes = append(c.changes, l.changes.at(j))
		}
		out = append(out, c)
		n += c.len()
	}
}

// revAt and changeRevAt return the revision of element i, and the largest
// number behind the last element.
func (l *changeLog) revAt(i int) uint64 {
	if i < l.creations.n {
		return l.creations.at(i).rev
	}
	return ^uint64(0)
}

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
func sortChanges(all []change) {
	slices.SortFunc(all, func(a, b change) int {
		return cmp.Or(cmp.Compare(a.rev, b.rev), cmp.Compare(a.kind, b.kind), cmp.Compare(a.ref, b.ref))
	})
}
