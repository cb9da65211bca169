package guard

import (
	"context"
	"errors"
	"time"
)

// isQueued reports whether the call should wait, rather than fail, when no read slot is free. Only reads and
// lists from authenticated callers wait. Uploads never wait, because they take their slot before their
// messages arrive.
func (c *call) isQueued() bool {
	return c.method.Kind == KindRead && !c.method.ClientStreams && c.pool == c.server.pools.clients
}

// awaitSlot waits for a read slot and takes it. It does nothing unless isQueued reports true. The wait ends
// at the call's deadline, or after Config.MaxWait if there is no deadline.
//
// awaitSlot must be called after the request has arrived, for two reasons:
//   - Waiting calls are then charged to the request budgets, which bounds the queue.
//   - A call whose request is still arriving can be evicted. Later calls in a burst would evict the calls
//     that hold the slots.
func (c *call) awaitSlot() error {
	if !c.isQueued() {
		return nil
	}
	reads := c.pool.reads
	if rejection := c.take(reads, 1); rejection != nil {
		timeout := c.method.maxWait
		if deadline, ok := c.Deadline(); ok {
			timeout = time.Until(deadline)
		}
		err := reads.exchange(c, timeout, c.owner, 0, 1)
		if errors.Is(err, context.DeadlineExceeded) {
			// Return the budget error rather than the timeout, because it tells the client what the call was
			// waiting for.
			return rejection
		}
		if err != nil {
			return DomainError(err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slots = reads
	return nil
}
