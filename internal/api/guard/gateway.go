package guard

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/pemba-authz/pemba/internal/authz"
)

// A Gateway serves gRPC services to HTTP clients through code that grpc-gateway has generated. That
// code calls the guarded handlers directly, so a request counts once and keeps its caller.
type Gateway struct {
	// Services are the full names of registered services. Their methods' google.api.http options are
	// the routes.
	Services []string

	// Patterns are further paths of Handler, for http.ServeMux, with the credentials that they need.
	Patterns map[string]Auth

	// Handler returns the gateway's multiplexer. It gets authenticated requests whose bodies have been
	// read. conn serves only their contexts. The headers of a request are the method's incoming
	// metadata, and headers that the method sets become those of the response. Required.
	Handler func(conn grpc.ClientConnInterface) http.Handler

	// Refuse writes why a request does not reach Handler, in the front door's format. Required.
	Refuse func(http.ResponseWriter, *http.Request, *authz.Error)

	// MaxRequestBytes limits the bodies of Patterns. A route has the limit of its method.
	MaxRequestBytes int
}

// Gateway adds the routes of a gateway. Like http.ServeMux, it panics if they are invalid.
func (s *Server) Gateway(g Gateway) {
	handler := g.Handler(directConn{s})
	add := func(pattern string, m Method) {
		route := s.completeMethod(&method{Method: m, service: httpService, shortName: pattern, isTranscoder: true})
		s.paths.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			s.newHTTPCall(w, r, route).serveGateway(handler, g.Refuse)
		})
	}
	for pattern, auth := range g.Patterns {
		add(pattern, Method{Rule: Rule{Kind: KindWrite, Auth: auth, MaxRequestBytes: g.MaxRequestBytes}, Name: pattern, IsRoute: true})
	}
	for _, service := range g.Services {
		found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
		if err != nil {
			panic(err)
		}
		for methods, i := found.(protoreflect.ServiceDescriptor).Methods(), 0; i < methods.Len(); i++ {
			m := s.methods[service+"/"+string(methods.Get(i).Name())]
			if m == nil { // the front door leaves it out
				continue
			}
			if m.Route = routeOf(methods.Get(i)); m.Route == "" {
				continue
			}
			// The method has the deadline and the slots. The kind selects the budget for the body.
			rule := Rule{Kind: KindWrite, Auth: m.Auth, MaxRequestBytes: m.MaxRequestBytes, TimeoutFactor: m.TimeoutFactor}
			if m.isQuestion() {
				rule.Kind = KindCheck
			}
			add(m.Route, Method{Rule: rule, Name: m.Name, IsRoute: true})
		}
	}
}

// routeOf returns a method's option google.api.http as a pattern of http.ServeMux, "" = it has none.
func routeOf(m protoreflect.MethodDescriptor) string {
	rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
	for verb, path := range map[string]string{"GET": rule.GetGet(), "PUT": rule.GetPut(), "POST": rule.GetPost(), "DELETE": rule.GetDelete(), "PATCH": rule.GetPatch()} {
		if path != "" {
			return verb + " " + path
		}
	}
	return ""
}

// A gatewayRequest is the state of an HTTP request that directConn needs.
type gatewayRequest struct {
	header   http.Header // of the response
	isCalled bool        // a method has got the request
	streams  sync.WaitGroup
}

type gatewayKey struct{}

// serveGateway guards a request and holds its bytes. Only requests that reach no method count as
// HTTP requests in metrics.
func (c *call) serveGateway(handler http.Handler, refuse func(http.ResponseWriter, *http.Request, *authz.Error)) {
	r, g := c.http.request, &gatewayRequest{header: c.http.Header()}
	defer c.release()
	defer func() {
		if !g.isCalled {
			measured := c.method.meter.Begin()
			measured.End(uint32(c.http.code()))
		}
	}()
	ctx, err := c.admit()
	if err == nil {
		var unread error
		err = c.serveHTTP(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if unread = c.readJSON(r); unread == nil {
				defer g.streams.Wait() // the gateway cancels them when it returns
				handler.ServeHTTP(w, r)
			}
		}), c.http, r.WithContext(context.WithValue(ctx, gatewayKey{}, g)))
		err = cmp.Or(err, unread)
	}
	if err != nil {
		c.record(ctx, DomainError(err))
		c.refuseHTTP(err, func(w http.ResponseWriter, e *authz.Error) { refuse(w, r, e) })
	}
}

// readJSON replaces the body of r with a copy in memory, unless it is above a limit.
func (c *call) readJSON(r *http.Request) error {
	body, err := io.ReadAll(r.Body)
	if tooLong, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return bodyTooLong(tooLong)
	} else if err != nil {
		return malformed("the body is incomplete")
	}
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && !strings.EqualFold(encoding, "identity") {
		return malformed("compressed requests are not supported")
	}
	if limit := maxObjectsIn(c.method.MaxRequestBytes); hasMoreObjects(body, limit) {
		return tooManyObjects(limit)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	// The limit for the body would end the context of a longer call.
	_ = http.NewResponseController(c.http).SetReadDeadline(time.Time{}) // fails only if the client is gone
	return nil
}
