package guard

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// maxBufferedResponse is the size in bytes of the largest response that a handler may buffer in memory.
const maxBufferedResponse = 16 << 20

// BufferResponse reserves memory for n more bytes of a response that an HTTP handler is buffering. The bytes
// stay reserved until the request ends. BufferResponse returns an error if the caller's share of memory is
// exhausted or the response grows too large. In the second case, the reason is ResponseTooLarge, and the
// handler must add advice to the error.
func BufferResponse(ctx context.Context, n int) *authz.Error {
	c := callOf(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	budget := c.pool.responseBytes
	limit := min(maxBufferedResponse, budget.Size/4)
	if c.responseBytes+int64(n) > limit {
		return &authz.Error{Reason: apierr.ResponseTooLarge, Message: fmt.Sprintf("the response has more than %d bytes", limit)}
	}
	// Check that the budget has some headroom beyond the n bytes. Each message also needs memory from this
	// budget before it is copied into the buffer. If buffers could fill the budget, a caller's requests could
	// deadlock.
	if err := budget.take(c.owner, int64(n)+limit); err != nil {
		return DomainError(err)
	}
	budget.Release(c.owner, limit)
	c.responseBytes += int64(n)
	return nil
}
