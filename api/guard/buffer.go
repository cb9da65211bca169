package guard

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// maxBufferedResponse is the size in bytes of the largest response that a handler may collect.
const maxBufferedResponse = 16 << 20

// BufferResponse counts n more bytes that the handler of an HTTP request is collecting for its
// response. They count until the request ends. BufferResponse returns an error if the caller's share
// is used up, or if the response becomes too large. In the second case, fix is the error's advice.
func BufferResponse(ctx context.Context, n int, fix string) *authz.Error {
	c := callOf(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	budget := c.pool.responseBytes
	limit := min(maxBufferedResponse, budget.Size/4)
	if c.responseBytes+int64(n) > limit {
		return &authz.Error{Reason: apierr.ResponseTooLarge, Message: fmt.Sprintf("the response has more than %d bytes", limit), Fix: fix}
	}
	// Require free room beyond the n bytes. The messages that fill a buffer count against the same
	// share, so without room, the requests of one caller would wait for each other.
	if err := budget.take(c.owner, int64(n)+limit); err != nil {
		return DomainError(err)
	}
	budget.Release(c.owner, limit)
	c.responseBytes += int64(n)
	return nil
}
