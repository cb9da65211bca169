package store

import (
	"cmp"
	"slices"
	"time"
)

// requestPeriod is the time span of one requestGroup. The outcomes in a group expire together.
const requestPeriod = 10 * time.Second

// A requestLog stores the outcomes of one tenant's requests, in order to deduplicate retries. The outcomes
// are grouped by the time in their request IDs, so that a whole group can be dropped in one step. Only the
// writer accesses a requestLog.
type requestLog struct {
	// groups is ordered by period. No group is empty.
	groups []*requestGroup
	// count is the number of outcomes, and bytes is the memory that they take.
	count int
	bytes int64
	// floor is the creation time of the newest evicted request ID, in Unix nanoseconds. The tenant rejects
	// IDs that are this old or older, because it can no longer tell whether they are retries.
	floor int64
}

// A requestGroup holds the outcomes whose request IDs were created in one period.
type requestGroup struct {
	// period is the creation time of the IDs, divided by requestPeriod.
	period int64
	// entries holds the outcomes in the order in which they were applied. A Capture shares the elements, so
	// they must never change.
	entries []*request
	byKey   map[requestKey]*request
	bytes   int64
}

// search finds the group for the given creation time. It returns the group's index, or the index at which to
// insert it, and whether the group exists.
func (l *requestLog) search(created int64) (i int, ok bool) {
	return slices.BinarySearchFunc(l.groups, created/int64(requestPeriod), func(g *requestGroup, period int64) int {
		return cmp.Compare(g.period, period)
	})
}

// find returns the request with key k, or nil if there is none. The second argument is the creation time in
// k's request ID.
func (l *requestLog) find(k requestKey, created int64) *request {
	i, ok := l.search(created)
	if !ok {
		return nil
	}
	return l.groups[i].byKey[k]
}

func (l *requestLog) add(r *request) {
	i, ok := l.search(r.created)
	if !ok {
		l.groups = slices.Insert(l.groups, i, &requestGroup{period: r.created / int64(requestPeriod), byKey: map[requestKey]*request{}})
	}
	g := l.groups[i]
	g.entries = append(g.entries, r)
	g.byKey[r.key] = r
	g.bytes += r.bytes()
	l.count++
	l.bytes += r.bytes()
}

// drop removes the group with the index i.
func (l *requestLog) drop(i int) {
	l.count -= len(l.groups[i].entries)
	l.bytes -= l.groups[i].bytes
	l.groups = slices.Delete(l.groups, i, i+1)
}

// limit evicts the oldest outcomes until at most maxCount remain. The tenant then rejects the evicted request
// IDs.
func (l *requestLog) limit(maxCount int, now int64) {
	for l.count > maxCount {
		last := len(l.groups) - 1
		if l.groups[last].entries[0].created > now+int64(RequestWindow) {
			// These IDs are dated far in the future, so the clocks were wrong when they were created. Evict
			// them before any current IDs.
			l.drop(last)
			continue
		}

		g := l.groups[0]
		q := g.entries[0]
		l.floor = max(l.floor, q.created)
		g.entries = g.entries[1:]
		delete(g.byKey, q.key)
		g.bytes -= q.bytes()
		l.count--
		l.bytes -= q.bytes()

		if len(g.entries) == 0 {
			l.drop(0)
		}
	}
}

// limitFloor lowers a floor that is far in the future. Such a floor was set while the clocks were ahead, and
// would reject every new request ID. A floor that is only slightly ahead is left alone, because lowering it
// could let an evicted request be applied twice.
func (l *requestLog) limitFloor(now int64) {
	if l.floor > now+int64(RequestWindow) {
		l.floor = now + int64(requestSkew)
	}
}

// capture returns the entries of each group. The result remains valid while the log changes.
func (l *requestLog) capture() [][]*request {
	out := make([][]*request, len(l.groups))
	for i, g := range l.groups {
		out[i] = g.entries
	}
	return out
}
