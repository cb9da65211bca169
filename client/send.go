package client

import (
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// policy completes the failover policy of a call with what Config says.
func (c *Client) policy(p failover.Policy) failover.Policy {
	p.FailFast = c.config.FailFast
	p.RenewsKey = c.config.KeyFunc != nil
	// Without health checks, any server may hang, so it must leave time for the others.
	p.SplitTimeout = p.SplitTimeout || c.config.InOrder
	return p
}

// A unaryCall is a request that goes to one server at a time. Unlike a read, it is never hedged.
type unaryCall struct {
	method         string
	request, reply any

	// mayHaveApplied is set by send if an attempt has failed but may have taken effect.
	mayHaveApplied bool
}

// send tries the servers until one of them answers or the time is up. The servers share the
// remaining time. The error is an *Error.
func (c *Client) send(ctx context.Context, u *unaryCall, options ...grpc.CallOption) error {
	policy := c.policy(failover.Policy{})
	if c.edge != nil && isQuestion(u.method) {
		policy.Edge = c.edge
	}
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		policy.Timeout = c.config.Timeout
	}
	ctx, cancel := c.withTimeout(ctx)
	defer cancel()
	call := c.pool.NewCall(int(c.start.Load()), policy)
	s, err := call.Run(ctx, func(s *failover.Server) (*failover.Server, error) {
		ctx, cancel := context.WithTimeout(ctx, call.AttemptTimeout(ctx, s))
		defer cancel()
		// gRPC sets the address of the peer only if the request was sent on a connection.
		var sentTo peer.Peer
		err := s.Conn.Invoke(c.headers.forRequest(ctx, u.request), u.method, u.request, u.reply, slices.Concat(options, []grpc.CallOption{grpc.Peer(&sentTo)})...)
		if err != nil && sentTo.Addr != nil && failover.MayHaveApplied(err) {
			u.mayHaveApplied = true
		}
		if policy.FailFast && failover.Reason(err) == apierr.UnknownOutcome {
			// The server has answered, so do not repeat the request on another one.
			call.Stop()
		}
		return s, err
	})
	return c.callError(ctx, s, err)
}

// query sends a request that changes nothing.
func (c *Client) query(ctx context.Context, method string, request, reply any) error {
	return c.send(ctx, &unaryCall{method: method, request: request, reply: reply}, staticMethod...)
}

// change sends a modifying request that has no request ID. Once an attempt may have taken effect, a
// later attempt's error proves nothing, so change reports every such error as an unknown outcome.
func (c *Client) change(ctx context.Context, method string, request, reply any) error {
	call := &unaryCall{method: method, request: request, reply: reply}
	err := c.send(ctx, call, staticMethod...)
	if err != nil && call.mayHaveApplied {
		return unknownOutcome(err, "change", "read the current state, or repeat the change")
	}
	return err
}

// unknownOutcome returns the error of an operation that may have taken effect although its last
// attempt failed with err.
func unknownOutcome(err error, operation, fix string) *Error {
	last := errorOf("", err)
	return &Error{
		Code: codes.Unknown, Reason: ReasonUnknownOutcome, Addr: last.Addr, Fix: fix, Cause: last.Cause,
		Message: "the outcome of the " + operation + " is unknown; the last attempt failed: " + last.Message,
	}
}

// RetryingConn returns a connection for generated stubs, for methods that this package lacks. Its
// unary calls fail over, wait while the caller is over its rate limit, and return an *Error. A call
// may reach several servers, so use it only for methods that are safe to repeat. Those of
// PermissionService ask Config.Edge first. Streams behave as with Conn.
func (c *Client) RetryingConn() grpc.ClientConnInterface { return retryingConn{anyServer{c}} }

type retryingConn struct{ anyServer }

func (r retryingConn) Invoke(ctx context.Context, method string, args, reply any, options ...grpc.CallOption) error {
	call := &unaryCall{method: method, request: args, reply: reply}
	if err := r.client.send(ctx, call, options...); err != nil {
		e := errorOf("", err)
		e.MayHaveApplied = call.mayHaveApplied
		return e
	}
	return nil
}
