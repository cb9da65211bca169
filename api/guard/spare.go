package guard

import (
	"container/list"
	"sync"

	"github.com/pemba-authz/pemba/internal/work"
)

const (
	// spareDivisor says how many open requests of clients there are for each spare one.
	spareDivisor = 4
	// maxSparePerCaller is above one, because a client can send its next request before the guard has released the last.
	maxSparePerCaller = 4
)

// A spareTable lists the calls that are open beyond their share, a few for each caller. They are for callers whom the
// other callers of their owner have left no open request. Unread responses and streams do not make way, so a few accounts
// could otherwise lock out their administrator. It is safe for concurrent use.
type spareTable struct {
	max int

	// mu guards the fields below. It comes after the mutex of a call.
	mu sync.Mutex
	// calls has the oldest call first, and elements has its elements.
	calls    list.List
	elements map[*call]*list.Element
	// held counts the calls of each caller. It has no entries that are zero.
	held map[work.Owner]int
}

func newSpareTable(maxRequests int) *spareTable {
	return &spareTable{max: max(maxRequests/spareDivisor, 1), elements: map[*call]*list.Element{}, held: map[work.Owner]int{}}
}

// add reports whether c may be open beyond its share. If the table is full, add closes the connection of the oldest call,
// because nothing else frees an unread response. So no number of accounts keeps a newcomer out.
func (t *spareTable) add(c *call) bool {
	if whole, held := c.pool.requests.Held(c.owner); held >= whole-held {
		return false
	}
	victim, ok := t.insert(c)
	if victim != nil {
		victim.raw.Close()
		victim.table.remove(victim)
	}
	return ok
}

// insert adds c if it can, and returns the connection that must make way, if there is one.
func (t *spareTable) insert(c *call) (victim *conn, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held[c.owner] == maxSparePerCaller {
		return nil, false
	}
	if t.calls.Len() == t.max {
		oldest := t.calls.Front().Value.(*call) // the list has only calls
		if oldest.conn.isProxy {
			// The connection carries the requests of other clients, too.
			return nil, false
		}
		t.removeLocked(oldest)
		victim = oldest.conn
	}
	t.elements[c] = t.calls.PushBack(c)
	t.held[c.owner]++
	return victim, true
}

// remove removes c, unless it has had to make way.
func (t *spareTable) remove(c *call) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removeLocked(c)
}

func (t *spareTable) removeLocked(c *call) {
	e := t.elements[c]
	if e == nil {
		return
	}
	t.calls.Remove(e)
	delete(t.elements, c)
	t.held[c.owner]--
	if t.held[c.owner] == 0 {
		delete(t.held, c.owner)
	}
}

func (t *spareTable) usage() Usage {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Usage{Pool: ClientPool, Limit: "spare_requests", Used: int64(t.calls.Len()), Max: int64(t.max)}
}
