package guard

import (
	"context"
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/authz"
)

// dispatch runs a handler under the guard's control. Every request in every protocol goes through it. It
// admits the call, runs the handler, recovers from any panic, and ends the call.
//
// For a gRPC method, dispatch returns the status for the client. For an HTTP request, it writes the error to
// the response and returns nil.
func (c *call) dispatch(handler func(context.Context) error) (err error) {
	ctx := context.Context(c)
	defer func() {
		p := recover()
		if p == http.ErrAbortHandler && c.protocol == protocolHTTP { //nolint:errorlint // net/http compares the value of the panic in this way
			// The handler wants net/http to close the connection.
			c.endHTTP(ctx, nil)
			panic(p)
		}
		if p != nil {
			err = PanicError(p)
		}
		if aborted := c.aborted.Load(); aborted != nil {
			err = aborted
		}

		if c.protocol == protocolHTTP {
			c.endHTTP(ctx, err)
			err = nil
		} else {
			err = c.endRPC(ctx, err)
		}
	}()

	if c.protocol.isInner() && !c.http.hasPipe {
		// Stop charging CPU time to the HTTP request while it waits for this call. For streams, the pipe
		// takes care of this.
		c.outer.task.Suspend()
	}

	ctx, err = c.begin()
	if err != nil {
		return err
	}

	// For an HTTP request, serveHTTP starts the watchdog after it has read the body.
	if c.method.IsStream && c.protocol != protocolHTTP {
		defer c.startWatchdog()()
	}
	return handler(ctx)
}

// endRPC ends a call to a gRPC method, and converts err to the status for the client.
func (c *call) endRPC(ctx context.Context, err error) error {
	if err == nil {
		c.end(ctx, codes.OK, codes.OK, nil)
		return nil
	}
	e := findDomainError(err)
	_, isStatus := err.(interface{ GRPCStatus() *status.Status })
	if st, ok := status.FromError(err); ok && e == nil {
		// The error comes from gRPC itself.
		c.end(ctx, st.Code(), st.Code(), nil)
		return err
	}
	e = DomainError(err)
	if c.protocol.isInner() {
		c.http.retry.Store(int64(e.RetryDelay))
	}
	// The handler may have chosen the status itself.
	if !isStatus {
		LogInternal(c.server.Log, err, "method", c.method.Name)
		err = c.statusOf(e)
	}
	c.end(ctx, GRPCCode(e.Code()), status.Code(err), e)
	return err
}

// statusOf converts err to the gRPC status that ends the call, in the error format of the method's API.
func (c *call) statusOf(err *authz.Error) error {
	e := *c.withResumeToken(err)
	e.CorrelationID = c.correlationID()
	return c.method.status(&e)
}

// endHTTP writes err, if there is one, and ends an HTTP request. If the response has already begun,
// endHTTP closes the connection instead, so that the client cannot mistake the response for a
// complete one.
func (c *call) endHTTP(ctx context.Context, err error) {
	x := c.http
	// Count each request in the metrics only once. A request that was forwarded to a gRPC method is counted
	// by that method.
	if c.method.isBridge && (!x.isForwarded || err != nil) {
		c.measured = c.method.meter.Begin()
	}
	defer func() { c.end(ctx, x.code(), x.code(), x.err) }()
	if err == nil {
		return
	}
	LogInternal(c.server.Log, err, "method", c.method.Name)
	x.err = DomainError(err)
	if x.status != 0 {
		panic(http.ErrAbortHandler)
	}
	x.route.reject(x, x.request, x.err)
}
