package guard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"

	"github.com/pemba-authz/pemba/authz"
)

// A Service describes a gRPC service that an API adapter registers with a Server.
type Service struct {
	Desc  *grpc.ServiceDesc
	Impl  any
	Rules Rules

	// Status converts an error from a handler or from the guard to a gRPC status in the API's own format. It
	// is not called for errors that are already a status. The default calls NewStatus with Domain.
	Status func(*authz.Error) error

	// Subject verifies the callers of methods with AuthByAdapter. If it is nil, all callers count as
	// anonymous.
	Subject SubjectFunc

	// IDPlacement selects whether gRPC responses carry the correlation ID in the header or the trailer.
	IDPlacement IDPlacement

	// Bare turns off metrics, traces and slow-request logging for this service. It also makes each message of
	// a stream count against the caller's rate limit. It is meant for health, reflection and benchmark
	// baselines.
	Bare bool

	// MaxRequestBytes limits a request message. The default is Config.MaxRequestBytes.
	MaxRequestBytes int
}

// wrapService registers the rules of a service. It returns a copy of the service's description whose
// handlers pass through the guard.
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
			Method:      Method{Rule: rule, Name: desc.ServiceName + "/" + name, IsStream: isStream, ClientStreams: clientStreams},
			service:     desc.ServiceName,
			shortName:   name,
			subject:     service.Subject,
			status:      service.Status,
			isBare:      service.Bare,
			path:        "/" + desc.ServiceName + "/" + name,
			impl:        service.Impl,
			idPlacement: service.IDPlacement,
		})
	}

	desc.Methods = slices.Clone(desc.Methods)
	desc.Streams = slices.Clone(desc.Streams)
	for i, d := range desc.Methods {
		m := add(d.MethodName, false, false)
		m.unaryHandler = d.Handler
		desc.Methods[i].Handler = s.guardUnary(m)
	}
	for i, d := range desc.Streams {
		m := add(d.StreamName, true, d.ClientStreams)
		m.streamHandler = d.Handler
		m.isUpload = !d.ServerStreams
		desc.Streams[i].Handler = s.guardStream(m)
	}

	for name := range unused {
		panic(fmt.Errorf("guard: register %s: there is a rule for %s, but no such method", desc.ServiceName, name))
	}
	return &desc
}

// guardUnary returns the handler that the gRPC server calls for a unary method.
func (s *Server) guardUnary(m *method) grpc.MethodHandler {
	return func(_ any, ctx context.Context, _ func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		c, err := s.newTransportCall(ctx, m)
		if err != nil {
			return nil, err
		}
		var encoded *outgoing
		err = c.dispatch(func(ctx context.Context) error {
			response, err := c.callUnary(ctx, c.receiveSingle)
			if err != nil {
				return err
			}
			encoded, err = c.encode(response)
			return err
		})
		if err != nil {
			if encoded != nil { // the call was aborted while the handler succeeded
				encoded.Free()
			}
			return nil, err
		}
		return encoded, nil
	}
}

// callUnary runs the API adapter's unary handler. The handler uses the receive function to read its request.
// If the method was called over HTTP, the response stays charged to the caller until the HTTP request ends.
func (c *call) callUnary(ctx context.Context, receive func(into any) error) (response any, err error) {
	response, err = c.method.unaryHandler(c.method.impl, ctx, receive, nil)
	if err == nil && c.protocol.isInner() {
		_, err = c.holdInnerResponse(response)
	}
	return response, err
}

// guardStream returns the handler that the gRPC server calls for a method with a stream.
func (s *Server) guardStream(m *method) grpc.StreamHandler {
	return func(_ any, stream grpc.ServerStream) error {
		c, err := s.newTransportCall(stream.Context(), m)
		if err != nil {
			return err
		}
		return c.dispatch(func(ctx context.Context) error {
			return m.streamHandler(m.impl, &serverStream{ServerStream: stream, ctx: ctx, call: c})
		})
	}
}

// newTransportCall returns the call for a request that the gRPC server has passed to a handler.
// Its error is a gRPC status. It fails only with a version of gRPC that ProbeGRPC rejects.
func (s *Server) newTransportCall(ctx context.Context, m *method) (*call, error) {
	transport, err := transportOf(ctx)
	if err != nil {
		LogInternal(s.Log, err, "method", m.Name)
		return nil, m.status(DomainError(err))
	}
	// Turn off response compression, which gRPC enables for compressed requests. The compressed copies would
	// not be charged to the memory budget.
	if transport.RecvCompress() != "" {
		_ = transport.SetSendCompress(encoding.Identity) // fails only if the client is gone
	}
	p := protocolGRPC
	if callOf(ctx) != nil { // the request was transcoded from HTTP
		p = protocolTranscoded
	}
	c := s.newCall(ctx, m, p)
	c.transport = transport
	return c, nil
}
