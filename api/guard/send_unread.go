package guard

import (
	"maps"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// errUnreadResponses is only logged. The client just sees its connection close.
var errUnreadResponses = &authz.Error{
	Reason:  apierr.SlowReader,
	Message: "closed a connection whose unread responses kept their owner over its budget",
	Fix:     "have the client read or cancel every call that it starts",
}

// closeStalled closes the connections whose unread responses block their owner's other calls. Nothing else makes gRPC
// drop the responses of a call that has ended. It spares trusted proxies, which also carry other clients' requests.
func (t *connTable) closeStalled(conns []*conn) {
	// Find all of them first. Stopping as soon as the owner is within its budget would leave that budget nearly full.
	var blocking []*call
	for _, c := range conns {
		if c.isProxy {
			continue
		}

		calls := c.lingeringCalls()
		if i := slices.IndexFunc(calls, (*call).isBlockingOwner); i >= 0 {
			blocking = append(blocking, calls[i])
		}
	}

	for _, call := range blocking {
		call.conn.raw.Close()
		t.remove(call.conn)
		t.rejections.add(call.callerName(), call.method.Name, errUnreadResponses)
	}
}

// lingeringCalls returns a copy of c.lingering, because a call must not be locked while c.mu is held.
func (c *conn) lingeringCalls() []*call {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.lingering))
}

// isBlockingOwner reports whether a lingering call has stalled, and holds part of a budget for lack of which acquire
// rejects its owner's new calls.
func (c *call) isBlockingOwner() bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.unreadSince.IsZero() {
		c.unreadSince = time.Now()
	}
	if time.Since(c.unreadSince) < c.method.maxStall {
		return false
	}

	lacksBytes := c.responseBytes > 0 && c.pool.responseBytes.Take(c.owner, 0) != nil
	lacksRequests := c.requests > 0 && !c.pool.requests.Fits(c.owner, c.requests)
	return lacksBytes || lacksRequests
}
