package cli

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/internal/failover"
)

// A RetryMode says when a Stream is opened again after a temporary error.
type RetryMode uint8

const (
	RetryOnceBegun     RetryMode = iota // once on each server and, after a message, until --timeout
	RetryUntilTimeout                   // also before the first message
	RetryForever                        // like RetryOnceBegun, without an end after a message; for watches
	RetryUntilSent                      // once on each server, until one has got the request
	RetryUntilReceived                  // once on each server, until one has sent a message
)

// Stream reads the messages of a streaming method. If the stream breaks, it opens another one, which
// continues.
type Stream[C, Q, R any] struct {
	Client func(grpc.ClientConnInterface) C
	Method func(C, context.Context, *Q, ...grpc.CallOption) (grpc.ServerStreamingClient[R], error)

	NextRequest func() *Q      // returns the request of the next stream, nil = everything was received
	Handle      func(*R) error // processes each message; its error ends the stream

	LargeMessages bool // a message may have up to 1 GiB, because it contains a whole transaction
	Retry         RetryMode
	IdleTimeout   time.Duration // maximum time between two messages, 0 = --timeout
	OnDisconnect  func(error)   // called when a stream has broken, with nil if the server ended it; may be nil
}

// Run returns when a stream ends, or with an error after which another attempt is useless.
func (f *Stream[C, Q, R]) Run(ctx context.Context, s *Servers) error {
	call := s.NewCall(failover.Policy{FailFast: f.Retry != RetryUntilTimeout, Endless: f.Retry == RetryForever, WaitForRateLimit: true})
	var sentTo *peer.Peer // of the current attempt
	stream := failover.Stream[R]{Handle: f.Handle, IdleTimeout: cmp.Or(f.IdleTimeout, s.Timeout)}
	stream.Open = func(ctx context.Context, conn *grpc.ClientConn) (grpc.ServerStreamingClient[R], error) {
		request := f.NextRequest()
		if request == nil {
			return nil, failover.ErrStop
		}
		sentTo = new(peer.Peer)
		options := []grpc.CallOption{grpc.Peer(sentTo)}
		if f.LargeMessages {
			options = append(options, grpc.MaxCallRecvMsgSize(1<<30))
		}
		return f.Method(f.Client(conn), ctx, request, options...)
	}
	stream.OnError = func(server *failover.Server, err error, received bool) {
		switch {
		case f.Retry == RetryUntilSent && (received || sentTo.Addr != nil), f.Retry == RetryUntilReceived && received:
			call.Stop()
		case f.OnDisconnect == nil || !received || ctx.Err() != nil:
		case errors.Is(err, failover.ErrStreamEnded):
			f.OnDisconnect(nil)
		case failover.IsTemporary(err) || failover.IsRateLimit(err):
			f.OnDisconnect(s.Finish(server, err))
		}
	}
	return s.Finish(stream.Run(ctx, call))
}

// WatchIdleTimeout is the maximum time between two messages of a watch. Without changes, a server sends
// tokens.
const WatchIdleTimeout = 30 * time.Second

// ResumeFrom adds the token with which the command can resume to err, unless there is none or it cannot
// be used.
func ResumeFrom(token string, err error) error {
	if code := CodeOf(err); token == "" || code != codes.OK && code != codes.Unauthenticated && !failover.IsTemporary(err) {
		return err
	}
	return &HintError{Err: err, Hint: "resume with --from " + token, OnSignal: true}
}
