package guard

import (
	"context"
	"io"
	"maps"
	"net/http"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// A directConn is the in-process gRPC client connection that a Gateway's generated code uses. It passes
// messages to the guard as Go values, bypassing gRPC's transport.
type directConn struct{ server *Server }

// forward looks up the gRPC method with the given path, and marks the HTTP request in ctx as forwarded to a
// method.
func (d directConn) forward(ctx context.Context, path string) (*method, *exchange, error) {
	m := d.server.methodAt(path)
	if m == nil {
		return nil, nil, status.Errorf(codes.Unimplemented, "%s is not implemented", path)
	}
	x := callOf(ctx).http
	x.isForwarded = true
	return m, x, nil
}

func (d directConn) Invoke(ctx context.Context, path string, request, reply any, _ ...grpc.CallOption) error {
	m, _, err := d.forward(ctx, path)
	if err != nil {
		return err
	}
	response, err := d.server.callDirect(ctx, m, request)
	if err != nil {
		return err
	}
	proto.Merge(asMessage(reply), response)
	return nil
}

// asMessage converts a request or response to a proto.Message. The type assertion cannot fail, because these
// values come only from generated code and from the handlers of protobuf services.
func asMessage(v any) proto.Message { return v.(proto.Message) }

// callDirect calls a unary method on behalf of the HTTP request that ctx belongs to. Headers that
// the method sets become headers of the HTTP response. The error is a gRPC status.
func (s *Server) callDirect(ctx context.Context, m *method, request any) (proto.Message, error) {
	headers := responseHeaders{path: m.path, header: callOf(ctx).http.Header()}
	c := s.newCall(grpc.NewContextWithServerTransportStream(ctx, headers), m, protocolDirect)
	c.receiveDirect = func(into any) error {
		defer c.endDecoding(c.beginWork(len(c.http.body)))
		proto.Merge(asMessage(into), asMessage(request))
		return c.acceptRequest(into)
	}
	var response any
	err := c.dispatch(func(ctx context.Context) (err error) {
		response, err = c.callUnary(ctx, c.receiveDirect)
		return err
	})
	// Resume the HTTP request's task, so that encoding the response is charged to it.
	c.outer.task.Resume(ctx)
	if err != nil {
		return nil, err
	}
	return asMessage(response), nil
}

// NewStream starts the handler of a streaming method in a new goroutine, and returns a pipe to it.
func (d directConn) NewStream(ctx context.Context, _ *grpc.StreamDesc, path string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	m, x, err := d.forward(ctx, path)
	if err != nil {
		return nil, err
	}

	x.hasPipe = true
	p := &pipe{
		ctx:        ctx,
		outer:      x.call,
		httpHeader: x.Header(),
		headers:    responseHeaders{path, http.Header{}},
		requests:   make(chan proto.Message),
		targets:    make(chan proto.Message),
		filled:     make(chan struct{}),
		started:    make(chan struct{}),
		done:       make(chan struct{}),
	}
	p.closeSend = sync.OnceFunc(func() { close(p.requests) })
	p.start = sync.OnceFunc(func() {
		p.sentHeader = p.headers.header.Clone()
		close(p.started)
	})

	x.streams.Go(func() {
		defer close(p.done)
		defer p.start()
		c := d.server.newCall(grpc.NewContextWithServerTransportStream(ctx, p.headers), m, protocolDirect)
		c.receiveDirect = (&pipeServer{pipe: p, ctx: c, call: c}).RecvMsg
		p.err = c.dispatch(func(ctx context.Context) error {
			return m.streamHandler(m.impl, &pipeServer{pipe: p, ctx: ctx, call: c})
		})
	})
	return p, nil
}

// A pipe is the client end of an in-process stream between a gateway and a handler in another goroutine. It
// is unbuffered, so a slow HTTP client blocks the handler.
type pipe struct {
	ctx context.Context
	// outer is the call for the HTTP request. Its task is suspended while the gateway waits for the handler.
	outer *call
	// httpHeader is the header of the HTTP response. Only the gateway's goroutine uses it.
	httpHeader http.Header
	// headers collects the headers that the handler sets. Only the handler's goroutine uses it.
	headers responseHeaders
	// sentHeader is a copy of the headers that the handler has set. It is assigned before started is
	// closed.
	sentHeader http.Header

	// requests carries the requests to the handler. It is closed after the last one.
	requests chan proto.Message
	// To receive a response, the gateway sends an empty message on targets. The handler populates the message
	// and then signals completion on the filled channel.
	targets chan proto.Message
	filled  chan struct{}
	// started is closed when the headers are final.
	started chan struct{}
	// done is closed when the handler has returned.
	done chan struct{}
	// err is the handler's error. It is set before done is closed.
	err error

	// closeSend closes the requests channel, and start closes the started channel. Both are idempotent.
	closeSend func()
	start     func()
}

func (p *pipe) Context() context.Context { return p.ctx }

func (p *pipe) Trailer() metadata.MD { return nil }

// Header waits until the handler sends its first response or returns. Then it copies the handler's
// headers to the HTTP response.
func (p *pipe) Header() (metadata.MD, error) {
	defer p.outer.task.Suspend().Resume(p.ctx)
	<-p.started
	maps.Copy(p.httpHeader, p.sentHeader)
	p.httpHeader.Set(noBufferingHeader, "no")
	return nil, nil
}

// CloseSend tells the handler that no more requests follow. It is idempotent.
func (p *pipe) CloseSend() error {
	p.closeSend()
	return nil
}

func (p *pipe) SendMsg(m any) error {
	defer p.outer.task.Suspend().Resume(p.ctx)
	select {
	case p.requests <- asMessage(m):
		return nil
	case <-p.started:
		// The handler has already responded or failed, which RecvMsg will report. Let the gateway keep
		// decoding the rest of the upload, unless the client has disconnected.
		return context.Cause(p.outer.Context)
	}
}

func (p *pipe) RecvMsg(into any) error {
	defer p.outer.task.Suspend().Resume(p.ctx)
	select {
	case p.targets <- asMessage(into):
		<-p.filled
		return nil
	case <-p.done:
		if p.err != nil {
			return p.err
		}
		return io.EOF
	}
}

// A pipeServer is the handler's end of a pipe.
type pipeServer struct {
	pipe *pipe
	ctx  context.Context
	call *call
	// held is how many bytes are reserved for the response that the gateway is currently writing.
	held int64
}

func (s *pipeServer) Context() context.Context { return s.ctx }

func (s *pipeServer) SetHeader(md metadata.MD) error { return s.pipe.headers.SetHeader(md) }

func (s *pipeServer) SendHeader(md metadata.MD) error { return s.SetHeader(md) }

func (s *pipeServer) SetTrailer(metadata.MD) {}

func (s *pipeServer) RecvMsg(into any) error {
	c := s.call
	defer c.task.Suspend().Resume(c)
	select {
	case request, ok := <-s.pipe.requests:
		if !ok {
			return io.EOF
		}
		defer c.endDecoding(c.beginWork(len(c.http.body)))
		proto.Merge(asMessage(into), request)
		return c.acceptRequest(into)
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}

func (s *pipeServer) SendMsg(m any) error {
	c := s.call
	if err := c.aborted.Load(); err != nil {
		return err
	}
	s.pipe.start()
	held, err := c.holdInnerResponse(m)
	if err != nil {
		return err
	}
	// Keep the send counter odd while this send is in progress, so that the watchdog can detect a stall.
	c.sends.Add(1)
	defer c.sends.Add(1)
	return c.task.Send(c, func() error { return s.pass(m, held) })
}

// pass waits until the gateway asks for the next response, and then hands over m. The held argument is the
// number of bytes reserved for m.
func (s *pipeServer) pass(m any, held int64) error {
	c := s.call
	select {
	case into := <-s.pipe.targets:
		// The gateway asks for the next response only after it has written the previous one.
		proto.Merge(into, asMessage(m))
		s.pipe.filled <- struct{}{}
		c.releaseInnerResponse(s.held)
		s.held = held
		return nil
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}
