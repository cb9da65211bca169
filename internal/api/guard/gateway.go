package guard

import (
	"fmt"
	"net/http"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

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
	serve := func(x *exchange, r *http.Request) error {
		defer x.streams.Wait() // the gateway cancels them when it returns
		handler.ServeHTTP(x, r)
		return nil
	}
	add := func(pattern string, m Method) {
		s.paths.Handle(pattern, &route{
			server: s, method: s.completeMethod(&method{Method: m, service: httpService, shortName: pattern, isBridge: true}),
			prepare: func(*http.Request) BodyFormat { return BodyJSON }, serve: serve, refuse: g.Refuse,
		})
	}
	for pattern, auth := range g.Patterns {
		add(pattern, Method{Rule: Rule{Kind: KindWrite, Auth: auth, MaxRequestBytes: g.MaxRequestBytes}, Name: pattern, IsRoute: true})
	}
	for _, service := range g.Services {
		methods, err := methodsOf(service)
		if err != nil {
			panic(fmt.Errorf("guard: add a gateway for %s: %w", service, err))
		}
		for i := range methods.Len() {
			m := s.methods[service+"/"+string(methods.Get(i).Name())]
			if m == nil { // the front door has not registered it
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
