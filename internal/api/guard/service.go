package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A Service is a gRPC service of a front door.
type Service struct {
	Desc *grpc.ServiceDesc
	Impl any

	// Status writes an error as a gRPC status in the front door's format: one of a
	// handler, or a refusal of the guard, which is an *authz.Error. It logs errors
	// whose text it leaves out. method is SERVICE/METHOD. Required.
	Status func(method string, err error) error

	// SelfAuthenticating means that the service authenticates its callers itself.
	SelfAuthenticating bool

	// Question means that the service changes nothing. Its requests have a memory budget of
	// their own, and ClientOf does not know their clients.
	Question bool

	// Bare means that the guard only admits callers, and does not limit, measure or trace
	// requests: for reflection and the baseline of benchmarks.
	Bare bool

	// MaxRequestBytes limits a request message before it is decoded, for services whose
	// handlers authenticate the caller later. 0 = Config.MaxRequestBytes.
	MaxRequestBytes int
}

// A guard wraps every gRPC method and every HTTP handler when they are registered. It admits callers,
// limits the memory of requests, measures and traces them, and turns a panic into an internal error. An
// interceptor would allocate twice for each call; this allocates only for callers with keys.
type guard struct {
	log      *slog.Logger
	clients  Clients   // nil = everybody is admitted
	refusals *refusals // of keys; nil = not logged
	refused  func(audit.Refusal)
	meter    *telemetry.Meter  // nil = nothing is measured
	tracer   *telemetry.Tracer // nil = nothing is traced
	slow     *SlowLog          // nil = slow requests are not logged

	origins            *http.CrossOriginProtection
	most               int           // bytes of one request
	questions, changes *requestBytes // of services that ask, of all others
	strangers          *requestBytes // of HTTP handlers that need no key
	patience           time.Duration // of streams that wait for them
	recheck            time.Duration // between two looks at the key of an open stream
}

// around returns the description of a service with each handler guarded.
func (g guard) around(s Service) *grpc.ServiceDesc {
	if s.SelfAuthenticating {
		g.clients = nil
	}
	if s.MaxRequestBytes > 0 {
		g.most = s.MaxRequestBytes
	}
	method, stream := g.method, g.stream
	if s.Bare {
		method, stream = g.bareMethod, g.bareStream
	}
	guarded := *s.Desc
	guarded.Methods = nil
	for _, m := range s.Desc.Methods {
		m.Handler = method(s, m.MethodName, m.Handler)
		if s.SelfAuthenticating || needsNoKey(s, m.MethodName) {
			m.Handler = inTime(m.Handler, g.patience)
		}
		guarded.Methods = append(guarded.Methods, m)
	}
	guarded.Streams = nil
	for _, m := range s.Desc.Streams {
		m.Handler = stream(s, m.StreamName, m.Handler)
		guarded.Streams = append(guarded.Streams, m)
	}
	return &guarded
}

// bytesOf returns the bound that a service's requests share. Questions have one
// of their own, so that imports do not hold them up.
func (g guard) bytesOf(s Service) *requestBytes {
	if s.Question {
		return g.questions
	}
	return g.changes
}

func (g guard) method(s Service, method string, inner grpc.MethodHandler) grpc.MethodHandler {
	service := s.Desc.ServiceName
	name, measured := service+"/"+method, g.meter.Method(service, method, false)
	admit, bytes := g.admission(s, method), g.bytesOf(s)
	return func(srv any, ctx context.Context, decode func(any) error, i grpc.UnaryServerInterceptor) (reply any, err error) {
		call := measured.Begin()
		var span telemetry.Span
		var caller Client
		var slow *SlowCall
		defer func() {
			if p := recover(); p != nil {
				reply, err = nil, g.failed(ctx, caller, s, span, name, Panicked(p))
			}
			slow.End(ctx, name, status.Code(err))
			end(call, span, err)
		}()
		ctx, caller, err = admit(ctx)
		if err != nil {
			return nil, g.answer(ctx, caller, s, name, err)
		}
		if ctx, span = g.tracer.Request(ctx, service, method); span.Traced() {
			span.Text("pemba.caller", caller.Name)
		}
		ctx, slow = g.slow.Begin(ctx)
		request := newUnaryCall(ctx, bytes, g.most, decode, slow)
		defer request.end()
		reply, err = inner(srv, ctx, request.receive, i)
		if err != nil {
			return nil, g.failed(ctx, caller, s, span, name, err)
		}
		return reply, nil
	}
}

func (g guard) stream(s Service, method string, inner grpc.StreamHandler) grpc.StreamHandler {
	service := s.Desc.ServiceName
	name, measured := service+"/"+method, g.meter.Method(service, method, true)
	admit, bytes := g.admission(s, method), g.bytesOf(s)
	inner = g.whileAdmitted(name, inner)
	tracer, log := g.tracer, g.slow
	if "/"+name == pembav1.PermissionService_StreamCheck_FullMethodName {
		tracer = nil // its questions have traces of their own
	}
	if slices.Contains(unbounded, "/"+name) {
		log = nil
	}
	return func(srv any, stream grpc.ServerStream) (err error) {
		call := measured.Begin()
		var span telemetry.Span
		var caller Client
		var slow *SlowCall
		ctx := stream.Context()
		defer func() {
			if p := recover(); p != nil {
				err = g.failed(ctx, caller, s, span, name, Panicked(p))
			}
			slow.End(ctx, name, status.Code(err))
			end(call, span, err)
		}()
		ctx, caller, err = admit(ctx)
		if err != nil {
			return g.answer(ctx, caller, s, name, err)
		}
		if ctx, span = tracer.Request(ctx, service, method); span.Traced() {
			span.Text("pemba.caller", caller.Name)
		}
		ctx, slow = log.Begin(ctx)
		counted := newCountedStream(stream, g.withItemRecorder(ctx, caller, name), bytes, g.patience)
		counted.slow = slow
		defer counted.end()
		if err := inner(srv, counted); err != nil {
			return g.failed(ctx, caller, s, span, name, err)
		}
		return nil
	}
}

func (g guard) bareMethod(s Service, method string, inner grpc.MethodHandler) grpc.MethodHandler {
	if g.clients == nil {
		return inner
	}
	name, admit := s.Desc.ServiceName+"/"+method, g.admission(s, method)
	return func(srv any, ctx context.Context, decode func(any) error, i grpc.UnaryServerInterceptor) (any, error) {
		ctx, caller, err := admit(ctx)
		if err != nil {
			return nil, g.answer(ctx, caller, s, name, err)
		}
		return inner(srv, ctx, decode, i)
	}
}

func (g guard) bareStream(s Service, method string, inner grpc.StreamHandler) grpc.StreamHandler {
	if g.clients == nil {
		return inner
	}
	name, admit := s.Desc.ServiceName+"/"+method, g.admission(s, method)
	inner = g.whileAdmitted(name, inner)
	return func(srv any, stream grpc.ServerStream) error {
		ctx, caller, err := admit(stream.Context())
		if err == nil {
			err = inner(srv, limitedStream{boundedStream{stream, ctx}})
		}
		if err != nil {
			return g.answer(ctx, caller, s, name, err)
		}
		return nil
	}
}

// A limitedStream counts each message as a request of the caller.
type limitedStream struct{ boundedStream }

func (s limitedStream) RecvMsg(m any) error {
	if err := s.boundedStream.RecvMsg(m); err != nil {
		return err
	}
	return authz.RightsOf(s.ctx).Admit()
}

// unbounded lists the streams whose length depends on the client. Questions of StreamCheck are
// logged one by one if they are slow.
var unbounded = []string{
	pembav1.PermissionService_StreamCheck_FullMethodName, pembav1.TupleService_Watch_FullMethodName, pembav1.TupleService_Import_FullMethodName,
	pembav1.TupleService_Copy_FullMethodName,
}

// failed is answer, and adds the reason to the span.
func (g guard) failed(ctx context.Context, c Client, s Service, span telemetry.Span, name string, err error) error {
	written := g.answer(ctx, c, s, name, err)
	if span.Traced() {
		reason := status.Code(written).String()
		if e := (*authz.Error)(nil); errors.As(err, &e) {
			reason = e.Reason
		}
		span.Failed(reason)
	}
	return written
}

// end says how a request ended.
func end(call telemetry.Call, span telemetry.Span, err error) {
	code := status.Code(err)
	if span.Traced() {
		span.Int("rpc.grpc.status_code", int64(code))
		span.End()
	}
	call.End(uint32(code))
}

// Panicked returns the error of a handler that has panicked with p. Its cause, for the
// log, has the stack.
func Panicked(p any) *authz.Error {
	return &authz.Error{Code: authz.Internal, Reason: "INTERNAL", Message: internalText,
		Err: fmt.Errorf("panic: %v\n%s", p, debug.Stack())}
}

const internalText = "internal error; see the server's log for details"
