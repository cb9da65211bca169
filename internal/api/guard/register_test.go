package guard

import (
	"context"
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
)

// written is a front door's Status.
func written(_ string, err error) error {
	if _, own := err.(interface{ GRPCStatus() *status.Status }); own {
		return err
	}
	e := domainError(err)
	for _, row := range statuses {
		if row.domain == e.Code {
			return status.Error(row.grpc, e.Reason)
		}
	}
	return err
}

// echo is a service with a method that does nothing and a stream that answers each message.
func echo(name string) Service {
	s := does(name, func(context.Context) error { return nil })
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

func call(ctx context.Context, c *grpc.ClientConn, name string) error {
	return c.Invoke(ctx, "/"+name+"/Do", &emptypb.Empty{}, &emptypb.Empty{})
}

func TestRegister_KeysAreAskedUnlessTheServiceDoes(t *testing.T) {
	plain, bare, own := echo("a.Plain"), echo("a.Bare"), echo("a.Own")
	bare.Bare, own.SelfAuthenticating = true, true
	s := New(Config{Clients: Keys(right), Log: discard})
	s.Register(plain, bare, own)
	c := client(t, s)
	for _, name := range []string{"a.Plain", "a.Bare"} {
		if err := call(deadline(t), c, name); status.Code(err) != codes.Unauthenticated {
			t.Errorf("%s: got %v, want that a key is missing", name, err)
		}
		if err := call(withKey(deadline(t), "Bearer right"), c, name); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := call(deadline(t), c, "a.Own"); err != nil {
		t.Error(err)
	}
}

func TestRegister_TakesNoMoreThanItSays(t *testing.T) {
	small := echo("a.Small")
	small.MaxRequestBytes = 100
	s := New(Config{Log: discard})
	s.Register(small)
	c := client(t, s)
	send := func(n int) codes.Code {
		return status.Code(c.Invoke(deadline(t), "/a.Small/Do", wrapperspb.Bytes(make([]byte, n)), &emptypb.Empty{}))
	}
	if got := send(98); got != codes.OK { // and two bytes before them
		t.Errorf("100 bytes: got %v", got)
	}
	if got := send(99); got != codes.InvalidArgument {
		t.Errorf("101 bytes: got %v, want INVALID_ARGUMENT", got)
	}
}

// Nothing bounds how many messages of a bare service are in memory.
func TestRegister_BareServicesTakeSmallMessagesOnly(t *testing.T) {
	bare := echo("a.Bare")
	bare.Bare = true
	s := New(Config{Log: discard})
	s.Register(bare)
	c := client(t, s)
	for n, want := range map[int]codes.Code{maxUnweighed - 100: codes.OK, maxUnweighed: codes.Internal} {
		if err := c.Invoke(deadline(t), "/a.Bare/Do", wrapperspb.Bytes(make([]byte, n)), &emptypb.Empty{}); status.Code(err) != want {
			t.Errorf("%d bytes: %v, want %v", n, err, want)
		}
	}
}

func TestRegister_HealthKnowsThem(t *testing.T) {
	s := New(Config{Log: discard})
	s.Register(echo("a.Plain"))
	got, err := healthpb.NewHealthClient(client(t, s)).Check(deadline(t), &healthpb.HealthCheckRequest{Service: "a.Plain"})
	if err != nil || got.GetStatus() != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("got %v, %v", got, err)
	}
}

// A stream continues when memory is available again, and ends with an error if that takes too long.
func TestStream_WaitsForBytes(t *testing.T) {
	const most = 64 << 10
	for name, patience := range map[string]time.Duration{"continues": time.Minute, "ends": 50 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			s := New(Config{Log: discard, MaxBytes: most, MaxStall: patience})
			s.Register(echo("a.Plain"))
			changes := s.guard.changes
			changes.take(t.Context(), most)
			stream, err := client(t, s).NewStream(deadline(t), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/a.Plain/Echo")
			if err != nil {
				t.Fatal(err)
			}
			if err := stream.SendMsg(wrapperspb.Bytes(make([]byte, 20<<10))); err != nil {
				t.Fatal(err)
			}
			if name == "continues" {
				for changes.waiting.Load() == 0 {
					<-time.After(time.Millisecond)
				}
				changes.give(t.Context(), most)
			}
			err = stream.RecvMsg(&emptypb.Empty{})
			switch {
			case name == "continues" && err != nil:
				t.Error(err)
			case name == "ends" && (status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "TOO_MANY_BYTES")):
				t.Errorf("without bytes for long: %v", err)
			}
		})
	}
}

// Each open stream keeps its headers in memory, and watching health needs no key.
func TestRegister_HeadersAreBounded(t *testing.T) {
	c := healthpb.NewHealthClient(client(t, New(Config{Log: discard})))
	for size, want := range map[int]codes.Code{12 << 10: codes.OK, 16 << 10: codes.Internal} {
		_, err := c.Check(metadata.AppendToOutgoingContext(deadline(t), "large", strings.Repeat("x", size)), &healthpb.HealthCheckRequest{})
		if status.Code(err) != want {
			t.Errorf("%d bytes: got %v, want %v", size, err, want)
		}
	}
}
