package guard

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// inTime returns the handler of a method that needs no key, with a limit for the time that a
// message takes to arrive. gRPC has none, and keeps what has arrived. So one connection could
// hold maxStreams times MaxRequestBytes for ever.
func inTime(h grpc.MethodHandler, limit time.Duration) grpc.MethodHandler {
	return func(srv any, ctx context.Context, decode func(any) error, i grpc.UnaryServerInterceptor) (any, error) {
		return h(srv, ctx, func(m any) error {
			defer endAfter(ctx, limit).Stop()
			return decode(m)
		}, i)
	}
}

// A timelyStream is a stream whose messages must arrive in time.
type timelyStream struct {
	boundedStream
	limit time.Duration
}

func (s timelyStream) RecvMsg(m any) error {
	defer endAfter(s.ctx, s.limit).Stop()
	return s.boundedStream.RecvMsg(m)
}

// endAfter ends the call with this context after a while, unless the timer is stopped.
func endAfter(ctx context.Context, limit time.Duration) *time.Timer {
	return time.AfterFunc(limit, func() {
		// grpc.ServerTransportStream does not have this method, but all streams of gRPC do.
		if s, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ WriteStatus(*status.Status) error }); ok {
			_ = s.WriteStatus(status.New(codes.DeadlineExceeded, "the request did not arrive in time")) // fails if the client is gone
		}
	})
}
