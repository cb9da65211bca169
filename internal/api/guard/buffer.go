package guard

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// maxBufferedResponse is the size in bytes of the largest response that a handler may collect.
const maxBufferedResponse = 16 << 20

// BufferResponse counts n more bytes that the handler of an HTTP request keeps for its response,
// until the request ends. It refuses them if the response is too large, with the given fix, or if the
// caller's share is used up.
func BufferResponse(ctx context.Context, n int, fix string) *authz.Error {
	c := callOf(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	bytes := c.pool.responseBytes
	limit := min(maxBufferedResponse, bytes.max/4)
	if c.responseBytes+int64(n) > limit {
		return &authz.Error{Reason: apierr.ResponseTooLarge, Message: fmt.Sprintf("the response has more than %d bytes", limit), Fix: fix}
	}
	// Leave room for the messages that fill the buffers, or these would wait for each other.
	if err := bytes.acquire(c.id, int64(n)+limit); err != nil {
		return DomainError(err)
	}
	bytes.release(c.id, limit)
	c.responseBytes += int64(n)
	return nil
}
