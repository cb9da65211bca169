package guard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/internal/authz"
)

// A Service is a gRPC service of a front door.
type Service struct {
	Desc  *grpc.ServiceDesc
	Impl  any
	Rules Rules

	// Status converts an error of a handler or of the guard to a gRPC status in the front door's
	// format. nil = the default, see NewStatus. Errors that are a status already do not pass here.
	Status func(*authz.Error) error

	// Subject verifies callers of methods with AuthFrontDoor. nil = all count as anonymous.
	Subject SubjectFunc

	// Bare means that calls are not measured, traced or logged, and that each message of a stream
	// counts as a request: for health, reflection and the baseline of benchmarks.
	Bare bool

	// MaxRequestBytes limits a request message. 0 = Config.MaxRequestBytes.
	MaxRequestBytes int
}

// wrapService returns the description of a service with each handler guarded.
func (s *Server) wrapService(service Service) *grpc.ServiceDesc {
	desc := *service.Desc
	if service.Status == nil {
		service.Status = func(e *authz.Error) error { return NewStatus(e, Domain).Err() }
	}
	unused := maps.Clone(service.Rules)
	add := func(name string, isStream, clientStreams bool) *method {
		rule := service.Rules[name]
		rule.MaxRequestBytes = cmp.Or(rule.MaxRequestBytes, service.MaxRequestBytes)
		delete(unused, name)
		return s.addMethod(&method{
			Method:  Method{Rule: rule, Name: desc.ServiceName + "/" + name, IsStream: isStream, ClientStreams: clientStreams},
			service: desc.ServiceName, shortName: name, subject: service.Subject, status: service.Status, isBare: service.Bare,
		})
	}
	desc.Methods, desc.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i, m := range desc.Methods {
		desc.Methods[i].Handler = s.wrapUnary(add(m.MethodName, false, false), m.Handler)
	}
	for i, m := range desc.Streams {
		stream := add(m.StreamName, true, m.ClientStreams)
		stream.isUpload = !m.ServerStreams
		desc.Streams[i].Handler = s.wrapStream(stream, m.Handler)
	}
	for name := range unused {
		panic(fmt.Errorf("guard: register %s: there is a rule for %s, but no such method", desc.ServiceName, name))
	}
	return &desc
}

func (s *Server) wrapUnary(m *method, handler grpc.MethodHandler) grpc.MethodHandler {
	return func(srv any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (response any, err error) {
		c := s.newCall(ctx, m)
		defer func() {
			if p := recover(); p != nil {
				err = PanicError(p)
			}
			if err = c.endRPC(ctx, err); err != nil {
				if o, ok := response.(*outgoing); ok {
					o.Free()
				}
				response = nil
			}
		}()
		if ctx, err = c.beginRPC(); err != nil {
			return nil, err
		}
		receive := c.receiveOnly
		if c.transport == nil { // plain JSON, which is decoded already
			receive = func(into any) error {
				defer c.noteTenant(into)
				return decode(into)
			}
		}
		if response, err = handler(srv, ctx, receive, nil); err != nil {
			return nil, err
		}
		if c.outer != nil {
			_, err = c.holdTranscoded(response)
		}
		if err != nil || c.transport == nil {
			return response, err
		}
		o, err := c.encode(response)
		if err != nil {
			return nil, err
		}
		return o, nil
	}
}

func (s *Server) wrapStream(m *method, handler grpc.StreamHandler) grpc.StreamHandler {
	return func(srv any, stream grpc.ServerStream) (err error) {
		ctx := stream.Context()
		c := s.newCall(ctx, m)
		defer func() {
			if p := recover(); p != nil {
				err = PanicError(p)
			}
			err = c.endRPC(ctx, err)
		}()
		if ctx, err = c.beginRPC(); err != nil {
			return err
		}
		defer c.startWatchdog()()
		if p, ok := stream.(*pipeServer); ok {
			p.ctx, p.call = ctx, c
			return handler(srv, p)
		}
		return handler(srv, &serverStream{ServerStream: stream, ctx: ctx, call: c})
	}
}

func (c *call) beginRPC() (context.Context, error) {
	// gRPC would compress responses, too, and keep copies that cannot be counted.
	if c.transport != nil && c.transport.RecvCompress() != "" {
		_ = c.transport.SetSendCompress(encoding.Identity) // fails only if the client is gone
	}
	return c.begin()
}

// endRPC ends a call of gRPC, and returns the status for the client.
func (c *call) endRPC(ctx context.Context, err error) error {
	if aborted := c.aborted.Load(); aborted != nil {
		err = aborted
	}
	if err == nil {
		c.end(ctx, codes.OK, nil)
		return nil
	}
	e := findDomainError(err)
	_, isOwnStatus := err.(interface{ GRPCStatus() *status.Status })
	if st, hasStatus := status.FromError(err); hasStatus && e == nil { // of gRPC itself
		c.end(ctx, st.Code(), nil)
		return err
	}
	e = DomainError(err)
	if c.http != nil {
		c.http.retry.Store(int64(e.Retry))
	}
	c.end(ctx, GRPCCode(e.Code()), e)
	if isOwnStatus {
		return err
	}
	LogInternal(c.server.Log, err, "method", c.method.Name)
	return c.method.status(c.withResumeToken(e))
}
