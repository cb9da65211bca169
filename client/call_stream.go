package client

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client/failover"
)

// A StreamKind determines when a [Stream] is reopened after a temporary error.
type StreamKind uint8

const (
	// Resumable streams are reopened until Config.Timeout passes without a message.
	Resumable StreamKind = iota

	// Endless streams, such as watches, are reopened until their context ends, even if a server ends them.
	Endless

	// Unrepeatable streams are not reopened once a message has arrived.
	Unrepeatable
)

// A Stream calls a server-streaming method that this package does not wrap, such as ReadAuditTrail. C is the
// type of the generated client, Q is the request message, and R is the response message.
//
// If the stream breaks, it is reopened, on another server if necessary. A method that changes data is not
// retried once a server may have started it, and fails with ReasonUnknownOutcome instead.
type Stream[C, Q, R any] struct {
	// Stub and Method name the method, for example pb.NewAuditServiceClient and pb.AuditServiceClient.ReadAuditTrail.
	Stub   func(grpc.ClientConnInterface) C
	Method func(C, context.Context, *Q, ...grpc.CallOption) (grpc.ServerStreamingClient[R], error)

	// NextRequest is called each time that the stream is opened. It returns a request that continues after
	// the last message received, or nil if nothing is left to receive.
	NextRequest func() *Q

	// Handle processes one message. If it returns an error, Run stops.
	Handle func(*R) error

	Kind StreamKind

	// IdleTimeout is the maximum time between two messages, after which another server is tried. The
	// default is Config.Timeout.
	IdleTimeout time.Duration

	// OnDisconnect, if it is not nil, is called when a stream breaks after it has delivered a message.
	// Its argument is an *Error, or nil if the server has ended the stream.
	OnDisconnect func(error)

	// CallOptions are passed to every attempt. A hedged read may have two streams open at once, so avoid
	// options that store a result, such as grpc.Header.
	CallOptions []grpc.CallOption
}

// Run passes messages to st.Handle until the stream is complete. It returns the error from Handle, or an
// *Error.
func (st *Stream[C, Q, R]) Run(ctx context.Context, c *Client) error {
	call := c.pool.NewCall(c.firstServer(), c.policy(failover.Policy{Timeout: c.config.Timeout, Endless: st.Kind == Endless}))
	stream := failover.Stream[R]{Handle: st.Handle, IdleTimeout: cmp.Or(st.IdleTimeout, c.config.Timeout)}
	stream.IsReadOnly = st.Kind != Endless && failover.IsReadOnly(reflect.TypeFor[Q]().Name())
	stream.IsChange = st.Kind != Endless && !stream.IsReadOnly

	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[R], error) {
		request := st.NextRequest()
		if request == nil {
			return nil, failover.ErrStop
		}
		return st.Method(st.Stub(conn), c.headers.forRequest(ctx, request), request, st.CallOptions...)
	}

	stream.OnError = func(s *failover.Server, err error, received bool) {
		switch {
		case st.Kind == Unrepeatable && received:
			call.Stop()
		case st.OnDisconnect == nil || !received || ctx.Err() != nil:
			// There is no callback, no message has arrived, or the caller has ended the call.
		case errors.Is(err, failover.ErrStreamEnded):
			st.OnDisconnect(nil)
		case failover.IsTemporary(err) || failover.IsRateLimit(err):
			st.OnDisconnect(errorOf(s.Addr, err))
		}
	}

	s, err := stream.Run(ctx, &call)
	if err != nil && failover.Status(err) == nil {
		// The error is not a gRPC error, so it must have come from Handle.
		return err
	}
	err = c.callError(ctx, s, err)
	if err != nil && stream.MayHaveApplied {
		return unknownChange(err)
	}
	return err
}
