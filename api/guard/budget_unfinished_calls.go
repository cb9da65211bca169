package guard

import (
	"cmp"
	"net/http"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
)

// An unfinishedTable tracks the calls in a pool whose first message has not fully arrived. Such calls tie up
// resources at no cost to their senders, as in a Slowloris attack, so they are evicted when a budget runs
// out. An unfinishedTable is safe for concurrent use.
type unfinishedTable struct {
	// mu guards the fields below and call.unfinished. In the lock order, it comes before call.mu.
	mu sync.Mutex
	// oldest groups the calls by owner and by the budgets that they use. Each group is a circular list, and
	// the map points to its oldest call.
	//
	// The grouping lets eviction pick a victim without scanning every call. An attacker could use repeated
	// scans to hold mu and stall all other requests.
	oldest map[heldBudgets]*call
	// added counts the calls that have been added.
	added uint64
}

// heldBudgets describes which budgets a call is using, and on whose behalf. The fields for unused budgets are
// nil.
type heldBudgets struct {
	owner                  work.Owner
	requests, slots, bytes *budget
}

func (c *call) heldBudgets() heldBudgets {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := heldBudgets{owner: c.owner, slots: c.slots}
	if c.requests > 0 {
		h.requests = c.pool.requests
	}
	if c.requestBytes > 0 {
		h.bytes = c.pool.requestBytes(c.method)
	}
	return h
}

// An unfinishedEntry links a call into one of the circular lists of an unfinishedTable. next is nil while the
// call is not in the table.
type unfinishedEntry struct {
	budgets        heldBudgets
	previous, next *call
	number         uint64
}

func (t *unfinishedTable) add(c *call) {
	h := c.heldBudgets()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(c, h)
}

// update moves c to the list that matches the budgets it now uses. It must be called after c first reserves
// request bytes. It does nothing if c is not in the table.
func (t *unfinishedTable) update(c *call) {
	h := c.heldBudgets()
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.unfinished.next != nil && c.unfinished.budgets != h {
		t.removeLocked(c)
		t.addLocked(c, h)
	}
}

func (t *unfinishedTable) addLocked(c *call, h heldBudgets) {
	t.added++
	first := t.oldest[h]
	if first == nil {
		t.oldest[h] = c
		c.unfinished = unfinishedEntry{h, c, c, t.added}
		return
	}
	last := first.unfinished.previous
	c.unfinished = unfinishedEntry{h, last, first, t.added}
	last.unfinished.next = c
	first.unfinished.previous = c
}

// remove removes c from the table once its first message has been read, successfully or not. If c has already
// been evicted, remove returns the eviction error. The call must then end with that error, because its
// resources have been released.
func (t *unfinishedTable) remove(c *call) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.unfinished.next == nil {
		return c.aborted.Load()
	}
	t.removeLocked(c)
	return nil
}

func (t *unfinishedTable) removeLocked(c *call) {
	e := c.unfinished
	if e.next == c {
		delete(t.oldest, e.budgets)
	} else if t.oldest[e.budgets] == c {
		t.oldest[e.budgets] = e.next
	}
	e.previous.unfinished.next = e.next
	e.next.unfinished.previous = e.previous
	c.unfinished = unfinishedEntry{}
}

// evictFor evicts an unfinished call to make room in b for a new call. It reports whether it found a call to
// evict.
//
// It picks the owner that uses the most of b, and evicts that owner's oldest unfinished call. It never picks
// an owner that uses less of b than the new call's owner. Such an owner's messages are probably just about to
// arrive.
func (t *unfinishedTable) evictFor(newcomer *call, b *budget) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	var victim *call
	mostWhole, most := b.Held(newcomer.owner)
	for h, c := range t.oldest {
		if c == newcomer {
			c = c.unfinished.next
		}
		if c == newcomer || (b != h.requests && b != h.slots && b != h.bytes) {
			continue
		}

		whole, held := b.Held(h.owner)
		order := cmp.Or(cmp.Compare(whole, mostWhole), cmp.Compare(held, most))
		if order < 0 || held == 0 {
			continue
		}
		if victim == nil || order > 0 || c.unfinished.number < victim.unfinished.number {
			victim = c
			mostWhole, most = whole, held
		}
	}
	if victim == nil {
		return false
	}

	t.removeLocked(victim)
	victim.evict(&authz.Error{
		Reason:   b.reason,
		Message:  "the request had not arrived, and has made way for another, because this node's budget " + b.Name + " is used up",
		Fix:      "send the whole request without pauses",
		Metadata: map[string]string{"budget": b.Name, "owner": victim.owner.String(), "pool": b.pool},
	})
	return true
}

// evict aborts an unfinished call with err, and releases its resources without waiting for its handler to
// return.
func (c *call) evict(err *authz.Error) {
	c.abortAfter(0, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.releaseRequestLocked()
	c.pool.requests.Release(c.owner, c.requests)
	c.requests = 0
	if c.protocol == protocolHTTP {
		// Interrupt the blocked read. The deadline cannot hit a later request on the connection by mistake:
		// we hold the table's mutex, which this request's handler needs before it can return.
		_ = http.NewResponseController(c.http).SetReadDeadline(time.Now()) // fails only if the client is gone
	}
}

// take reserves n units of b for the call's owner, evicting unfinished calls if necessary. It fails if
// eviction cannot free enough units.
func (c *call) take(b *budget, n int64) error {
	err := b.Take(c.owner, n)
	for err != nil && c.pool.unfinished.evictFor(c, b) {
		err = b.Take(c.owner, n)
	}
	return b.translate(err)
}
