package guard

import (
	"container/list"
	"sync"

	"github.com/pemba-authz/pemba/internal/work"
)

const (
	// spareDivisor sizes the spareTable: it allows one spare request for every spareDivisor regular open
	// requests.
	spareDivisor = 4
	// maxSparePerCaller limits the spare requests of one caller. It is greater than 1 because a client can
	// send its next request before the previous one has been released.
	maxSparePerCaller = 4
)

// A spareTable lets each caller make a few calls even when its owner, such as an organization, has reached
// the limit on open requests. Without it, a few accounts could lock out their administrator by keeping
// streams open or leaving responses unread, because such calls are never evicted. A spareTable is safe for
// concurrent use.
type spareTable struct {
	max int

	// mu guards the fields below. In the lock order, it comes after call.mu.
	mu sync.Mutex
	// calls lists the spare calls, oldest first. elements maps each call to its element in that list.
	calls    list.List
	elements map[*call]*list.Element
	// held counts the spare calls of each caller. Entries are deleted when they reach zero.
	held map[work.Owner]int
}

func newSpareTable(maxRequests int) *spareTable {
	return &spareTable{max: max(maxRequests/spareDivisor, 1), elements: map[*call]*list.Element{}, held: map[work.Owner]int{}}
}

// add tries to admit c as a spare call, and reports whether it succeeded. If the table is full, add evicts
// the oldest spare call, so that misbehaving accounts cannot keep a new caller out. It closes the evicted
// call's connection, because nothing else frees an unread response.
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

// insert adds c to the table and reports whether it succeeded. If it had to evict another call, it also
// returns that call's connection, which the caller must close.
func (t *spareTable) insert(c *call) (victim *conn, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held[c.owner] == maxSparePerCaller {
		return nil, false
	}
	if t.calls.Len() == t.max {
		oldest := t.calls.Front().Value.(*call) // the list has only calls
		if oldest.conn.isProxy {
			// Never close a proxy's connection, because it also carries other clients' requests.
			return nil, false
		}
		t.removeLocked(oldest)
		victim = oldest.conn
	}
	t.elements[c] = t.calls.PushBack(c)
	t.held[c.owner]++
	return victim, true
}

// remove removes c from the table. It does nothing if c has already been evicted.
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
