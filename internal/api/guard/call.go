package guard

import (
	"context"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// A protocol says how a call has reached the guard.
//
// A bridge is an HTTP route that leads to gRPC methods (see Transcoding and Gateway). A request to a
// bridge makes two calls. The outer call is the HTTP request, and it holds the open request and the
// bytes of the body. The inner call applies the rule of the gRPC method.
type protocol uint8

const (
	// protocolGRPC is a call from a gRPC client.
	protocolGRPC protocol = iota + 1
	// protocolHTTP is an HTTP/1.1 request, to a Handler or to a bridge.
	protocolHTTP
	// protocolTranscoded is an inner call that vanguard has translated and passed to the gRPC server.
	protocolTranscoded
	// protocolDirect is an inner call whose messages are passed as Go values, without gRPC's transport.
	protocolDirect
)

// isInner reports whether a bridge makes the call on behalf of an HTTP request.
func (p protocol) isInner() bool { return p == protocolTranscoded || p == protocolDirect }

// hasTransport reports whether the call's messages pass through a stream of the gRPC server.
func (p protocol) hasTransport() bool { return p == protocolGRPC || p == protocolTranscoded }

// A call is one request in any protocol. It lasts from the request's headers until the handler has
// returned and the responses have left memory. It is also the parent of the handler's context.
type call struct {
	lazyDeadline
	server   *Server
	method   *method
	conn     *conn
	protocol protocol
	// transport is gRPC's stream. It is set if protocol.hasTransport.
	transport transportStream
	// http is the HTTP request and its response. It is set in every protocol but protocolGRPC.
	http *exchange
	// outer is the call of the HTTP request. It is set if protocol.isInner.
	outer *call

	caller Caller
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
	frameHeader [frameHeaderBytes]byte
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

// newCall returns a call that has not been admitted yet. The caller must call dispatch.
func (s *Server) newCall(ctx context.Context, m *method, p protocol) *call {
	c := &call{server: s, method: m, protocol: p}
	if p.isInner() {
		c.outer = callOf(ctx)
		c.conn = c.outer.conn
		c.http = c.outer.http
	} else {
		c.conn = connOf(ctx)
	}
	switch {
	case m.isBridge:
		// The inner call has the deadline.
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

// begin admits the call and starts to measure it. It returns the handler's context, even with an
// error. A bridge leaves metrics, traces and the log of slow requests to its inner call.
func (c *call) begin() (context.Context, error) {
	m := c.method
	if m.isBridge {
		return c.admit()
	}
	c.measured = m.meter.Begin()
	ctx, err := c.admit()
	if err != nil || m.isBare {
		return ctx, err
	}
	// The questions in a stream of checks have their own traces.
	if m.Kind != KindLongStream || !m.isQuestion() {
		if ctx, c.span = c.server.Tracer.Request(ctx, m.service, m.shortName); c.span.Traced() {
			c.span.Text("pemba.caller", c.caller.Name)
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
	if c.protocol == protocolHTTP {
		if err := c.server.checkOrigin(c.http.request); err != nil {
			return ctx, err
		}
	}
	if err := c.authorize(); err != nil {
		return ctx, err
	}
	if c.caller.Rights != nil {
		ctx = authz.WithRights(ctx, c.caller.Rights)
	}
	return ctx, c.acquire()
}

// acquire takes what the call holds from the start.
func (c *call) acquire() error {
	m := c.method
	if c.protocol.isInner() {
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
		if c.protocol == protocolHTTP {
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
	if c.method.IsStream {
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
