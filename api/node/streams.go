package node

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Every linearizable read waits for a ReadIndex or Term call. These calls reuse streams, because a unary call
// spends much of its time on headers and on starting a goroutine.
//
// A response is valid only for the request that caused it: an older read index would make a read stale. So a
// stream carries one request at a time, and is reused only after that request has succeeded.

// streamLifetime is how long a stream stays open. Without a limit, an unused stream would keep gRPC reconnecting to a
// removed member forever.
const streamLifetime = 10 * time.Minute

// A streamPool keeps at most one idle stream of one method for each member. The zero value is ready to use, and it is
// safe for concurrent use.
type streamPool[Req, Res any] struct {
	// idle maps a namedConn to a *callStream[Req, Res]. A stream is removed while it is in use.
	idle sync.Map
}

type callStream[Req, Res any] struct {
	grpc.BidiStreamingClient[Req, Res]
	close context.CancelFunc
}

// An openFunc is a streaming method of the generated client.
type openFunc[Req, Res any] func(context.Context, ...grpc.CallOption) (grpc.BidiStreamingClient[Req, Res], error)

// call sends a request to a member and returns the response. It calls open if it needs a new stream. The request may
// be sent twice, so it must have no side effects.
func (p *streamPool[Req, Res]) call(ctx context.Context, to namedConn, open openFunc[Req, Res], request *Req) (*Res, error) {
	if idle, ok := p.idle.LoadAndDelete(to); ok {
		reply, err := p.exchange(ctx, to, idle.(*callStream[Req, Res]), request) // the map holds no other type
		if err == nil || ctx.Err() != nil {
			return reply, err
		}
		// The stream may have expired, or the member may have restarted. Retry on a new stream.
	}
	streamCtx, cancel := context.WithTimeout(context.Background(), streamLifetime)
	stop := context.AfterFunc(ctx, cancel)
	stream, err := open(streamCtx)
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		cancel()
		return nil, err
	}
	return p.exchange(ctx, to, &callStream[Req, Res]{stream, cancel}, request)
}

// exchange makes one call on s. It then returns s to the pool, or closes it.
func (p *streamPool[Req, Res]) exchange(ctx context.Context, to namedConn, s *callStream[Req, Res], request *Req) (*Res, error) {
	stop := context.AfterFunc(ctx, s.close)
	_ = s.Send(request) // If the stream has failed, Recv returns the reason.
	reply, err := s.Recv()
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		s.close()
		return nil, unwrapFailure(err)
	}
	if _, hasOther := p.idle.LoadOrStore(to, s); hasOther {
		s.close()
	}
	return reply, nil
}

// serveCalls responds to the requests on a stream, one at a time. It ends the stream after the first error, or as soon
// as the channel is closed, so that an idle stream does not delay a shutdown.
func serveCalls[Req, Res any](stream grpc.BidiStreamingServer[Req, Res], closing <-chan struct{}, handle func(*Req) (*Res, error)) error {
	failed := make(chan error, 1)
	// Only returning from the handler interrupts Recv, so the loop needs its own goroutine.
	go func() {
		var err error
		for err == nil {
			err = serveCall(stream, handle)
		}
		failed <- err
	}()
	select {
	case err := <-failed:
		return err
	case <-closing:
		return status.Error(codes.Unavailable, "the node is shutting down")
	}
}

func serveCall[Req, Res any](stream grpc.BidiStreamingServer[Req, Res], handle func(*Req) (*Res, error)) error {
	request, err := stream.Recv()
	if err != nil {
		return err
	}
	reply, err := handle(request)
	if err != nil {
		return wrapFailure(err)
	}
	return stream.Send(reply)
}
