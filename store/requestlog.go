package store

import (
	"cmp"
	"slices"
	"time"
)

// requestPeriod is the span of the creation times whose outcomes are stored and dropped together.
const requestPeriod = 10 * time.Second

// A requestLog stores the outcomes of one tenant's requests. They are grouped by the time in their
// IDs, so that any number of old outcomes can be dropped in one step. Only the writer accesses a
// requestLog, and it changes the log only through the methods of requests.
type requestLog struct {
	// groups is ordered by period. No group is empty.
	groups []*requestGroup
	// count is the number of outcomes, and bytes is the memory that they take.
	count int
	bytes int64
	// floor is the creation time of the newest request ID whose outcome was dropped early, in Unix
	// nanoseconds. The tenant's IDs that were created at or before it are refused.
	floor int64
	// position is the index of the tenant in requests.tenants. It is valid while count is positive.
	position int
}

// A requestGroup holds the outcomes whose request IDs were created in one period.
type requestGroup struct {
	// period is the creation time of the IDs, divided by requestPeriod.
	period int64
	// newest is the latest creation time of the IDs, in Unix nanoseconds.
	newest int64
	// entries is in the order of application. A Capture shares the elements, so they never change.
	entries []*request
	byKey   map[requestKey]*request
	bytes   int64
}

// search returns the index that the group for a creation time has or would have, and whether that
// group exists.
func (l *requestLog) search(created int64) (i int, ok bool) {
	return slices.BinarySearchFunc(l.groups, created/int64(requestPeriod), func(g *requestGroup, period int64) int {
		return cmp.Compare(g.period, period)
	})
}

// find returns the request with the given key, whose ID has the given creation time, or nil.
func (l *requestLog) find(k requestKey, created int64) *request {
	i, ok := l.search(created)
	if !ok {
		return nil
	}
	return l.groups[i].byKey[k]
}

func (l *requestLog) add(q *request) {
	i, ok := l.search(q.created)
	if !ok {
		l.groups = slices.Insert(l.groups, i, &requestGroup{period: q.created / int64(requestPeriod), byKey: map[requestKey]*request{}})
	}
	g := l.groups[i]
	g.newest = max(g.newest, q.created)
	g.entries = append(g.entries, q)
	g.byKey[q.key] = q
	g.bytes += q.bytes()
	l.count++
	l.bytes += q.bytes()
}

// drop removes the group with the index i and returns it.
func (l *requestLog) drop(i int) *requestGroup {
	g := l.groups[i]
	l.groups = slices.Delete(l.groups, i, i+1)
	l.count -= len(g.entries)
	l.bytes -= g.bytes
	return g
}

// limitFloor lowers a floor that has risen while the clocks were ahead, and would refuse all new IDs. Outcomes that
// were dropped early may still be needed, so it lowers only a floor that is far in the future.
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
