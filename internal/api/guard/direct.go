package guard

import (
	"context"
	"io"
	"maps"
	"net/http"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// directConn calls the guarded handlers for the requests of a Gateway, without gRPC's transport.
type directConn struct{ server *Server }

func (d directConn) Invoke(ctx context.Context, path string, request, reply any, _ ...grpc.CallOption) error {
	g, m := ctx.Value(gatewayKey{}).(*gatewayRequest), d.server.unary[path]
	g.isCalled = true
	response, err := m.call(ctx, g.header, request.(proto.Message))
	if err == nil {
		proto.Merge(reply.(proto.Message), response)
	}
	return err
}

// A streamMethod is a guarded method with a stream in at least one direction.
type streamMethod struct {
	handler grpc.StreamHandler
	impl    any
}

func (d directConn) NewStream(ctx context.Context, _ *grpc.StreamDesc, path string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	g, m := ctx.Value(gatewayKey{}).(*gatewayRequest), d.server.streams[path]
	g.isCalled = true
	p := &pipe{
		ctx: ctx, httpHeader: g.header, headers: responseHeaders{path, http.Header{}},
		requests: make(chan proto.Message), targets: make(chan proto.Message), filled: make(chan struct{}),
		started: make(chan struct{}), done: make(chan struct{}),
	}
	p.closeSend, p.start = sync.OnceFunc(func() { close(p.requests) }), sync.OnceFunc(func() {
		p.sentHeader = p.headers.header.Clone()
		close(p.started)
	})
	g.streams.Go(func() {
		defer close(p.done)
		defer p.start()
		p.err = m.handler(m.impl, &pipeServer{pipe: p, ctx: grpc.NewContextWithServerTransportStream(ctx, p.headers)})
	})
	return p, nil
}

// A pipe is the gateway's end of a stream whose handler runs in another goroutine. It buffers nothing,
// so a slow HTTP client stops the handler.
type pipe struct {
	ctx        context.Context
	httpHeader http.Header     // only for the gateway's goroutine
	headers    responseHeaders // only for the handler's
	sentHeader http.Header     // valid when started is closed

	requests  chan proto.Message // closed after the last one
	targets   chan proto.Message // the gateway waits for the handler to fill this response
	filled    chan struct{}
	started   chan struct{} // closed when the headers are final
	done      chan struct{} // closed when the handler has returned
	err       error         // of the handler; valid when done is closed
	closeSend func()
	start     func()
}

func (p *pipe) Context() context.Context { return p.ctx }

func (p *pipe) Trailer() metadata.MD { return nil }

// Header waits for the first response or the end, and sets the headers of the HTTP response.
func (p *pipe) Header() (metadata.MD, error) {
	<-p.started
	maps.Copy(p.httpHeader, p.sentHeader)
	p.httpHeader.Set(noBufferingHeader, "no")
	return nil, nil
}

// CloseSend may be repeated.
func (p *pipe) CloseSend() error {
	p.closeSend()
	return nil
}

func (p *pipe) SendMsg(m any) error {
	select {
	case p.requests <- m.(proto.Message):
		return nil
	case <-p.started: // the handler has answered or failed, which RecvMsg reports
		return nil
	}
}

func (p *pipe) RecvMsg(into any) error {
	select {
	case p.targets <- into.(proto.Message):
		<-p.filled
		return nil
	case <-p.done:
		if p.err != nil {
			return p.err
		}
		return io.EOF
	}
}

// A pipeServer is the handler's end of a pipe. wrapStream sets its call and its final context.
type pipeServer struct {
	pipe *pipe
	ctx  context.Context
	call *call
	held int64 // for the response that the gateway is writing
}

func (s *pipeServer) Context() context.Context { return s.ctx }

func (s *pipeServer) SetHeader(md metadata.MD) error { return s.pipe.headers.SetHeader(md) }

func (s *pipeServer) SendHeader(md metadata.MD) error { return s.SetHeader(md) }

func (s *pipeServer) SetTrailer(metadata.MD) {}

func (s *pipeServer) RecvMsg(into any) error {
	select {
	case request, ok := <-s.pipe.requests:
		if !ok {
			return io.EOF
		}
		proto.Merge(into.(proto.Message), request)
		s.call.noteTenant(into)
		return nil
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
	held, err := c.holdTranscoded(m)
	if err != nil {
		return err
	}
	c.sends.Add(1)
	defer c.sends.Add(1)
	select {
	case into := <-s.pipe.targets: // so the previous response has been written
		proto.Merge(into, m.(proto.Message))
		s.pipe.filled <- struct{}{}
		c.releaseTranscoded(s.held)
		s.held = held
		return nil
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}
