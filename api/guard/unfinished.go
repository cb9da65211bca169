package guard

import (
	"cmp"
	"net/http"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
)

// An unfinishedTable lists the calls of a pool whose first message has not arrived. They cost their senders nothing, so
// they make way for requests that do not fit. It is safe for concurrent use.
type unfinishedTable struct {
	// mu guards the fields below, and call.unfinished. It comes before the mutex of a call.
	mu sync.Mutex
	// oldest has the beginning of each owner's ring of calls.
	oldest map[work.Owner]*call
	// added counts the calls that have been added.
	added uint64
}

// An unfinishedEntry is the place of a call in an unfinishedTable. next is nil while the call is not listed.
type unfinishedEntry struct {
	previous, next *call
	number         uint64
}

func (t *unfinishedTable) add(c *call) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.added++
	first := t.oldest[c.owner]
	if first == nil {
		t.oldest[c.owner] = c
		c.unfinished = unfinishedEntry{c, c, t.added}
		return
	}
	last := first.unfinished.previous
	c.unfinished = unfinishedEntry{last, first, t.added}
	last.unfinished.next = c
	first.unfinished.previous = c
}

// remove removes a call that has been added, once its message has arrived or failed. If the call has had to make way, it
// no longer holds anything, and must end with the error.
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
		delete(t.oldest, c.owner)
	} else if t.oldest[c.owner] == c {
		t.oldest[c.owner] = e.next
	}
	e.previous.unfinished.next = e.next
	e.next.unfinished.previous = e.previous
	c.unfinished = unfinishedEntry{}
}

// makeWay ends the oldest unfinished call of the owner that holds the most of b, and reports whether there was one. It
// spares owners that hold less than the newcomer's, whose calls are probably about to arrive.
func (t *unfinishedTable) makeWay(newcomer *call, b *budget) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	var victim *call
	mostWhole, most := b.Held(newcomer.owner)
	for owner, first := range t.oldest {
		whole, held := b.Held(owner)
		order := cmp.Or(cmp.Compare(whole, mostWhole), cmp.Compare(held, most))
		if order < 0 || held == 0 {
			continue
		}
		c := oldestHolder(first, newcomer, b)
		if c != nil && (victim == nil || order > 0 || c.unfinished.number < victim.unfinished.number) {
			victim, mostWhole, most = c, whole, held
		}
	}
	if victim == nil {
		return false
	}
	t.removeLocked(victim)
	victim.yield(&authz.Error{
		Reason: b.reason, Message: "the request had not arrived, and has made way for another, because this node's budget " + b.Name + " is used up",
		Fix: "send the whole request without pauses", Metadata: map[string]string{"budget": b.Name, "owner": victim.owner.String(), "pool": b.pool},
	})
	return true
}

// oldestHolder returns the oldest call in the ring of first that holds a part of b and is not the newcomer, or nil.
func oldestHolder(first, newcomer *call, b *budget) *call {
	for c := first; ; c = c.unfinished.next {
		if c != newcomer && c.holds(b) {
			return c
		}
		if c.unfinished.next == first {
			return nil
		}
	}
}

func (c *call) holds(b *budget) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return b == c.pool.requests && c.requests > 0 || b == c.slots || b == c.pool.requestBytes(c.method) && c.requestBytes > 0
}

// yield ends an unfinished call with err, and returns what it holds without waiting for its handler.
func (c *call) yield(err *authz.Error) {
	c.abortAfter(0, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.releaseRequestLocked()
	c.pool.requests.Release(c.owner, c.requests)
	c.requests = 0
	if c.protocol == protocolHTTP {
		// The handler has not returned, because it needs the table first. So this cannot affect a later request.
		_ = http.NewResponseController(c.http).SetReadDeadline(time.Now()) // fails only if the client is gone
	}
}

// take takes n units of b for the call's owner. While they do not fit, unfinished calls make way.
func (c *call) take(b *budget, n int64) error {
	err := b.Take(c.owner, n)
	for err != nil && c.pool.unfinished.makeWay(c, b) {
		err = b.Take(c.owner, n)
	}
	return b.translate(err)
}
