package guard

import (
	"context"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// A call is one request in any protocol, from its headers until its handler has returned and its
// responses have left memory. It is also the context from which the handler's is derived.
type call struct {
	lazyDeadline
	server    *Server
	method    *method
	conn      *conn
	transport transportStream // nil = it is not a call of gRPC
	http      *response       // nil = it did not arrive over HTTP/1.1
	outer     *call           // the HTTP request that was transcoded to this call; it holds the request

	client Client
	pool   *pool // nil = not admitted
	id     callerID
	slots  *limiter // in which it holds one; nil = none

	measured telemetry.Call
	span     telemetry.Span
	slow     *SlowCall

	cancel      context.CancelCauseFunc // nil = it is not a stream
	aborted     atomic.Pointer[authz.Error]
	resumeToken atomic.Pointer[string]
	sends       atomic.Uint64 // odd during a send
	frameHeader [5]byte
	response    outgoing // of a unary call

	previous, next *call // in conn.lingering; guarded by conn.mu

	mu            sync.Mutex
	hasEnded      bool  // guarded by mu; the handler has returned
	hasRequest    bool  // guarded by mu; it holds one of pool.requests
	requestBytes  int64 // guarded by mu
	responseBytes int64 // guarded by mu
	unsent        int   // guarded by mu; responses that gRPC holds
	isLingering   bool  // guarded by mu; it is in conn.lingering
}

type callKey struct{}

func (c *call) Value(key any) any {
	if key == (callKey{}) {
		return c
	}
	return c.lazyDeadline.Value(key)
}

// callOf returns nil for contexts that are not of a request.
func callOf(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// newCall returns a call that has not been admitted yet. The caller must call end.
func (s *Server) newCall(ctx context.Context, m *method) *call {
	c := &call{server: s, method: m, conn: connOf(ctx)}
	if c.conn == nil || c.conn.isHTTP && !m.IsRoute {
		c.outer = callOf(ctx)
		c.conn, c.http = c.outer.conn, c.outer.http
	}
	c.transport, _ = grpc.ServerTransportStreamFromContext(ctx).(transportStream)
	switch {
	case m.isTranscoder:
	case m.IsStream: // it takes as long as its client does; only its waits for the cluster are limited
		if _, hasDeadline := ctx.Deadline(); !hasDeadline {
			ctx = authz.WithMaxWait(ctx, m.maxWait)
		}
		ctx, c.cancel = context.WithCancelCause(ctx)
	default:
		c.timeout = m.maxWait
	}
	c.Context = ctx
	return c
}

// begin admits the call and starts to measure it. It returns the handler's context, also with an error.
func (c *call) begin() (context.Context, error) {
	m := c.method
	c.measured = m.meter.Begin()
	ctx, err := c.admit()
	if err != nil || m.isBare {
		return ctx, err
	}
	// The questions in a stream of checks have their own traces.
	if m.Kind != KindLongStream || !m.isQuestion() {
		if ctx, c.span = c.server.Tracer.Request(ctx, m.service, m.shortName); c.span.Traced() {
			c.span.Text("pemba.caller", c.client.Name)
		}
	}
	if m.Kind != KindLongStream {
		ctx, c.slow = c.server.SlowLog.Begin(ctx)
	}
	return ctx, nil
}

// admit authenticates and authorizes the caller, and counts the call against its share.
func (c *call) admit() (ctx context.Context, err error) {
	ctx = c
	if c.method.Kind != KindCheck || c.method.Auth != AuthKey { // checks are spared two allocations
		ctx = audit.WithCall(ctx)
	}
	if c.method.IsRoute {
		if err := c.server.checkOrigin(c.http.request); err != nil {
			return ctx, err
		}
	}
	if err := c.authorize(); err != nil {
		return ctx, err
	}
	if c.client.Rights != nil {
		ctx = authz.WithRights(ctx, c.client.Rights)
	}
	return ctx, c.acquire()
}

// acquire takes what the call holds from the start.
func (c *call) acquire() error {
	m := c.method
	if c.outer != nil {
		c.pool, c.id = c.outer.pool, c.outer.id
	} else {
		c.pool, c.id = c.findShare()
		if c.pool == c.server.pools.clients {
			if err := c.server.conns.assign(c.conn, c.id); err != nil {
				return err
			}
		}
		if err := c.pool.requests.acquire(c.id, 1); err != nil {
			return err
		}
		c.hasRequest = true
	}
	if m.Kind != KindCheck { // their responses may be forced
		if err := c.pool.responseBytes.acquire(c.id, 0); err != nil {
			return err
		}
	}
	if slots := c.pool.slots(m); slots != nil {
		if err := slots.acquire(c.id, 1); err != nil {
			return err
		}
		c.slots = slots
	}
	return nil
}

// end is called when the handler has returned with err, nil = none. It records the outcome by the
// domain error, before the front door translates it.
func (c *call) end(ctx context.Context, code codes.Code, err *authz.Error) {
	c.release()
	if err != nil {
		c.record(ctx, err)
		c.span.Failed(string(err.Reason))
	} else if code != codes.OK {
		c.span.Failed(code.String())
	}
	if c.span.Traced() {
		if c.method.IsRoute {
			c.span.Text("rpc.system", httpService)
			c.span.Int("http.response.status_code", int64(c.http.status))
		} else {
			c.span.Int("rpc.grpc.status_code", int64(code))
		}
		c.span.End()
	}
	c.slow.End(ctx, c.method.Name, code)
	c.measured.End(uint32(code))
}

// release returns what the handler has held. What its responses hold lingers until gRPC frees them.
func (c *call) release() {
	if c.cancel != nil {
		c.cancel(nil)
	}
	if c.pool == nil {
		return
	}
	if c.slots != nil {
		c.slots.release(c.id, 1)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasEnded = true
	c.pool.requestBytes(c.method).release(c.id, c.requestBytes)
	c.requestBytes = 0
	if c.unsent > maxUncountedResponses {
		c.pool.responseBytes.force(c.id, streamWindow)
		c.responseBytes += streamWindow
	}
	if c.isLingering = c.unsent > 0 && c.conn.addLingering(c); !c.isLingering {
		c.releaseResponsesLocked()
	}
}

// releaseResponsesLocked returns the rest of what the call holds. It may be repeated.
func (c *call) releaseResponsesLocked() {
	if c.hasRequest {
		c.pool.requests.release(c.id, 1)
	}
	c.pool.responseBytes.release(c.id, c.responseBytes)
	if c.isLingering {
		c.conn.removeLingering(c)
	}
	c.hasRequest, c.responseBytes, c.isLingering = false, 0, false
}

// AcquireRequest counts a goroutine that a stream's handler starts as an open request of its caller,
// until release is called. It returns nil if the caller's share is used up.
func AcquireRequest(ctx context.Context) (release func()) {
	c := callOf(ctx)
	if c.pool.requests.acquire(c.id, 1) != nil {
		return nil
	}
	return func() { c.pool.requests.release(c.id, 1) }
}
