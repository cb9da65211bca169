package guard

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// reasonStatus is a Service.Status whose message is only the error's reason.
func reasonStatus(e *authz.Error) error { return status.Error(GRPCCode(e.Code()), string(e.Reason)) }

// withAuth replaces the Auth of all methods of s, and drops their scopes.
func withAuth(auth Auth, s Service) Service {
	for name, rule := range s.Rules {
		s.Rules[name] = Rule{Kind: rule.Kind, Auth: auth}
	}
	return s
}

// echo returns a service with two methods. Do does nothing, and the streaming method Echo responds to each
// message.
func echo(name string) Service {
	s := serviceWith(name, func(context.Context) error { return nil })
	s.Rules["Echo"] = Rule{Kind: KindLongStream}
	s.Desc.Streams = []grpc.StreamDesc{{StreamName: "Echo", ClientStreams: true, ServerStreams: true, Handler: func(_ any, stream grpc.ServerStream) error {
		for {
			if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
				return err
			}
			if err := stream.SendMsg(&emptypb.Empty{}); err != nil {
				return err
			}
		}
	}}}
	return s
}

func invoke(ctx context.Context, c *grpc.ClientConn, name string) error {
	return c.Invoke(ctx, "/"+name+"/Do", &emptypb.Empty{}, &emptypb.Empty{})
}

func TestRegister_RequiresKeysUnlessTheServiceAuthenticates(t *testing.T) {
	plain, bare, adapter := echo("a.Plain"), echo("a.Bare"), withAuth(AuthByAdapter, echo("a.Own"))
	bare.Bare = true
	s := New(Config{Authenticator: Keys(findKey), Log: discard})
	s.Register(plain, bare, adapter)
	c := client(t, s)
	for _, name := range []string{"a.Plain", "a.Bare"} {
		if err := invoke(deadline(t), c, name); status.Code(err) != codes.Unauthenticated {
			t.Errorf("%s: got %v, want that a key is missing", name, err)
		}
		if err := invoke(withKey(deadline(t), "Bearer right"), c, name); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := invoke(deadline(t), c, "a.Own"); err != nil {
		t.Error(err)
	}
}

func TestRegister_EnforcesMaxRequestBytes(t *testing.T) {
	small := echo("a.Small")
	small.MaxRequestBytes = 100
	s := New(Config{Log: discard})
	s.Register(small)
	c := client(t, s)
	send := func(n int) codes.Code {
		return status.Code(c.Invoke(deadline(t), "/a.Small/Do", wrapperspb.Bytes(make([]byte, n)), &emptypb.Empty{}))
	}
	// The field's tag and length take two more bytes.
	if got := send(98); got != codes.OK {
		t.Errorf("100 bytes: got %v, want OK", got)
	}
	if got := send(99); got != codes.InvalidArgument {
		t.Errorf("101 bytes: got %v, want INVALID_ARGUMENT", got)
	}
}

func TestRegister_PanicsWithoutValidRules(t *testing.T) {
	tenants := func(rule Rule) func(*Server) {
		desc := pembav1.TenantService_ServiceDesc
		desc.Methods, desc.Streams = []grpc.MethodDesc{{MethodName: "CreateTenant"}}, nil
		return func(s *Server) { s.wrapService(Service{Desc: &desc, Rules: Rules{"CreateTenant": rule}}) }
	}
	for want, register := range map[string]func(*Server){
		"a.Plain/Echo: it has no rule": func(s *Server) {
			service := echo("a.Plain")
			delete(service.Rules, "Echo")
			s.Register(service)
		},
		"rule for Gone, but no such method": func(s *Server) {
			service := echo("a.Plain")
			service.Rules["Gone"] = Rule{Kind: KindCheck}
			s.Register(service)
		},
		"GET /a: it has no rule": func(s *Server) { s.Handle(Handler{Pattern: "GET /a"}) },
		"no wildcard {store}":    func(s *Server) { s.Handle(Handler{Pattern: "/{id}", Rule: Rule{Kind: KindCheck, Tenant: "store"}}) },
		"no field tenant":        tenants(Rule{Kind: KindWrite, Tenant: "tenant"}),
		"has scopes":             tenants(Rule{Kind: KindWrite, Auth: AuthNone, Scopes: authz.ScopeTenant}),
		"not a stream":           tenants(Rule{Kind: KindLongStream}),
	} {
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("got %s, want %s", got, want)
				}
			}()
			register(New(Config{Log: discard}))
		}()
	}
}

func TestRegister_AddsServicesToHealth(t *testing.T) {
	s := New(Config{Log: discard})
	s.Register(echo("a.Plain"))
	got, err := healthpb.NewHealthClient(client(t, s)).Check(deadline(t), &healthpb.HealthCheckRequest{Service: "a.Plain"})
	if err != nil || got.GetStatus() != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("got %v, %v, want NOT_SERVING", got, err)
	}
}

// A stream continues when memory is available again, and ends with an error if that takes too long.
func TestStream_WaitsForBytes(t *testing.T) {
	const limit = 64 << 10
	for name, maxStall := range map[string]time.Duration{"continues": time.Minute, "ends": 50 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			s := New(Config{Log: discard, MaxBytes: limit, MaxStall: maxStall})
			s.Register(echo("a.Plain"))
			release := fill(s.pools.clients.writeBytes)
			stream, err := client(t, s).NewStream(deadline(t), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/a.Plain/Echo")
			if err != nil {
				t.Fatal(err)
			}
			if err := stream.SendMsg(wrapperspb.Bytes(make([]byte, 20<<10))); err != nil {
				t.Fatal(err)
			}
			if name == "continues" {
				harness.Eventually(t, "the stream is open", func() bool { return s.pools.clients.requests.Used() == 1 })
				release()
			}
			err = stream.RecvMsg(&emptypb.Empty{})
			switch {
			case name == "continues" && err != nil:
				t.Error(err)
			case name == "ends" && (status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "OVERLOADED")):
				t.Errorf("got %v, want RESOURCE_EXHAUSTED with OVERLOADED", err)
			}
		})
	}
}

// Headers need a limit, because each open stream keeps them in memory and watching health needs no key.
func TestRegister_HeadersAreBounded(t *testing.T) {
	c := healthpb.NewHealthClient(client(t, New(Config{Log: discard})))
	for size, want := range map[int]codes.Code{12 << 10: codes.OK, 16 << 10: codes.Internal} {
		_, err := c.Check(metadata.AppendToOutgoingContext(deadline(t), "large", strings.Repeat("x", size)), &healthpb.HealthCheckRequest{})
		if status.Code(err) != want {
			t.Errorf("%d bytes: got %v, want %v", size, err, want)
		}
	}
}
