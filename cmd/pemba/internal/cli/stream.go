package cli

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/internal/failover"
)

// A RetryMode says when a Stream is opened again after a temporary error.
type RetryMode uint8

const (
	// RetryOnceBegun tries each server once. After the first message has arrived, it keeps retrying
	// until --timeout passes without progress.
	RetryOnceBegun RetryMode = iota

	// RetryForever tries each server once. After the first message has arrived, it never gives up.
	// Watches use it.
	RetryForever

	// RetryUntilReceived tries each server once, and stops as soon as one has sent a message.
	RetryUntilReceived
)

// A Stream reads the messages of a server-streaming gRPC method. If the stream breaks, it opens a new
// one with a request that continues after the last message.
type Stream[C, Q, R any] struct {
	// Client and Method name the gRPC method, in the same way as the arguments of Call.
	Client func(grpc.ClientConnInterface) C
	Method func(C, context.Context, *Q, ...grpc.CallOption) (grpc.ServerStreamingClient[R], error)

	// NextRequest returns the request for each new stream, or nil if everything has been received.
	NextRequest func() *Q

	// Handle processes one message. If it returns an error, Run stops.
	Handle func(*R) error

	// LargeMessages allows messages of up to 1 GiB, for methods that send a whole transaction in one.
	LargeMessages bool

	Retry RetryMode

	// MinTimeout replaces a shorter --timeout, for methods that work for a long time before their first message.
	MinTimeout time.Duration

	// IdleTimeout is the maximum time between two messages. The default is --timeout.
	IdleTimeout time.Duration

	// OnDisconnect, if it is not nil, is called when a stream breaks after it has delivered a message.
	// Its argument is nil if the server has ended the stream.
	OnDisconnect func(error)
}

// Run reads messages until the stream is complete, or until an error occurs that Retry does not cover.
func (f *Stream[C, Q, R]) Run(ctx context.Context, s *Servers) error {
	call := s.NewCall(failover.Policy{Timeout: f.MinTimeout, FailFast: true, Endless: f.Retry == RetryForever, WaitForRateLimit: true})
	stream := failover.Stream[R]{Handle: f.Handle, IdleTimeout: cmp.Or(f.IdleTimeout, s.Timeout)}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[R], error) {
		request := f.NextRequest()
		if request == nil {
			return nil, failover.ErrStop
		}
		var options []grpc.CallOption
		if f.LargeMessages {
			options = append(options, grpc.MaxCallRecvMsgSize(1<<30))
		}
		ctx = failover.WithTenantOf(ctx, request)
		return f.Method(f.Client(conn), ctx, request, options...)
	}
	stream.OnError = func(server *failover.Server, err error, received bool) {
		switch {
		case f.Retry == RetryUntilReceived && received:
			call.Stop()
		case f.OnDisconnect == nil || !received || ctx.Err() != nil:
			// There is nobody to tell, no stream had begun, or the user has interrupted the command.
		case errors.Is(err, failover.ErrStreamEnded):
			f.OnDisconnect(nil)
		case failover.IsTemporary(err) || failover.IsRateLimit(err):
			f.OnDisconnect(s.Finish(server, err))
		}
	}
	return s.Finish(stream.Run(ctx, call))
}

// WatchIdleTimeout is the maximum time between two messages of a watch. A healthy server stays below
// it, because it sends a token from time to time even if nothing changes.
const WatchIdleTimeout = 30 * time.Second

// ResumeFrom adds a hint to err that says how to resume from token. It returns err unchanged if token
// is empty, or if the server has refused the request in a way that resuming would not fix.
func ResumeFrom(token string, err error) error {
	code := CodeOf(err)
	isRefused := code != codes.OK && code != codes.Unauthenticated && !failover.IsTemporary(err)
	if token == "" || isRefused {
		return err
	}
	return &HintError{Err: err, Hint: "resume with --from " + token, OnSignal: true}
}
