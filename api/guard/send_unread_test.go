package guard

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/test/harness"
)

// An export of shortExport messages ends at once, but leaves responses in gRPC's queue. One of longExport messages
// blocks until it is aborted.
const (
	exportMessageBytes = 2 << 10
	shortExport        = 60
	longExport         = 1000
)

// exportService has the write Do, the stream Export, and Read, whose response exceeds the client's window.
func exportService() Service {
	export := func(_ any, stream grpc.ServerStream) error {
		var count wrapperspb.Int32Value
		err := stream.RecvMsg(&count)
		for i := int32(0); i < count.GetValue() && err == nil; i++ {
			err = stream.SendMsg(wrapperspb.Bytes(make([]byte, exportMessageBytes)))
		}
		return err
	}
	read := func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		return wrapperspb.Bytes(make([]byte, 2*streamWindow)), decode(&wrapperspb.Int32Value{})
	}

	service := serviceWith("a.Service", func(context.Context) error { return nil })
	service.Desc.Streams = []grpc.StreamDesc{{StreamName: "Export", ServerStreams: true, Handler: export}}
	service.Desc.Methods = append(service.Desc.Methods, grpc.MethodDesc{MethodName: "Read", Handler: read})
	service.Rules["Export"] = Rule{Kind: KindRead, Scopes: authz.ScopeRead}
	service.Rules["Read"] = service.Rules["Export"]
	return service
}

// A balancerPipe is a pipe that appears to come from the address balancer.
type balancerPipe struct{ net.Conn }

func (balancerPipe) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(balancer), Port: 1} }

// An exportServer serves exportService with a virtual clock. All of its clients use the same key.
type exportServer struct {
	*Server
	t        *testing.T
	listener *pipeListener
}

func withExports(t *testing.T, c Config, test func(t *testing.T, s *exportServer)) {
	c.Log = discard
	c.Authenticator = Keys(findKey)

	synctest.Test(t, func(t *testing.T) {
		s := &exportServer{
			Server:   New(c),
			t:        t,
			listener: &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})},
		}
		s.Register(exportService())

		served := make(chan error, 1)
		go func() { served <- s.Serve(s.listener) }()
		t.Cleanup(func() { harness.NoError(t, errors.Join(s.Shutdown(context.Background()), <-served)) })

		test(t, s)
	})
}

// start makes calls on a new connection, and reads none of their responses.
func (s *exportServer) start(method string, calls int, messages int32) []grpc.ClientStream {
	connect := func(context.Context, string) (net.Conn, error) {
		client, server := net.Pipe()
		s.listener.conns <- balancerPipe{server}
		return client, nil
	}
	client, err := grpc.NewClient("passthrough:localhost",
		grpc.WithContextDialer(connect), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(streamWindow))
	harness.NoError(s.t, err)
	s.t.Cleanup(func() { client.Close() })

	var streams []grpc.ClientStream
	for range calls {
		stream, err := client.NewStream(withKey(s.t.Context(), "Bearer right"), &grpc.StreamDesc{ServerStreams: true}, "/a.Service/"+method)
		harness.NoError(s.t, err)
		_ = stream.SendMsg(wrapperspb.Int32(messages)) // RecvMsg reports any error.
		streams = append(streams, stream)
		synctest.Wait()
	}
	return streams
}

// want checks whether the key can write, and how many connections have ended calls with unread responses.
func (s *exportServer) want(canWrite bool, wantUnread int) {
	s.t.Helper()
	if err := s.start("Do", 1, 0)[0].RecvMsg(&emptypb.Empty{}); (err == nil) != canWrite {
		s.t.Errorf("write: got the error %v, want success = %t", err, canWrite)
	}

	s.conns.mu.Lock()
	defer s.conns.mu.Unlock()

	unread := 0
	for c := range s.conns.open {
		unread += min(len(c.lingeringCalls()), 1)
	}
	if unread != wantUnread {
		s.t.Errorf("got %d connections with unread responses, want %d", unread, wantUnread)
	}
}

// exceedBudget puts a key over its budget for responses.
func (s *exportServer) exceedBudget(key string) {
	s.pools.clients.responseBytes.Force(work.Owner{Kind: CredentialKey, Name: key}, int64(s.MaxResponseBytes))
}

func TestUnread_ResponsesBlockAKeyOnlyUntilTheStallLimit(t *testing.T) {
	for name, test := range map[string]struct {
		method string
		config Config
	}{
		"bytes":                   {"Export", Config{MaxResponseBytes: 7 * streamWindow}},
		"requests of streams":     {"Export", Config{MaxRequests: 8}},
		"requests of unary calls": {"Read", Config{MaxRequests: 8}},
	} {
		t.Run(name, func(t *testing.T) {
			withExports(t, test.config, func(t *testing.T, s *exportServer) {
				s.start(test.method, 3, shortExport)
				s.start(test.method, 3, shortExport)
				<-time.After(s.MaxStall - time.Second)
				s.want(false, 2)

				<-time.After(2 * time.Second)
				s.want(true, 0)
				if got := s.Rejections()[Rejection{Reason: apierr.SlowReader}]; got != 2 {
					t.Errorf("got %d closed connections in the metrics, want 2", got)
				}
			})
		})
	}
}

func TestUnread_AbortingAStreamDoesNotRestartTheStallLimit(t *testing.T) {
	withExports(t, Config{MaxResponseBytes: 4 * streamWindow}, func(_ *testing.T, s *exportServer) {
		s.start("Export", 6, longExport)
		<-time.After(s.MaxStall + 5*time.Second)
		s.want(true, 0)
	})
}

func TestUnread_ResponsesStayUntilTheirOwnerExceedsItsBudget(t *testing.T) {
	withExports(t, Config{}, func(_ *testing.T, s *exportServer) {
		s.start("Export", 1, shortExport)
		s.exceedBudget("other")
		<-time.After(10 * s.MaxStall)
		s.want(true, 1)

		s.exceedBudget("app")
		<-time.After(time.Second)
		s.want(false, 0)
	})
}

func TestUnread_ASlowReaderFinishesEvenIfItsOwnerIsOverItsBudget(t *testing.T) {
	withExports(t, Config{}, func(t *testing.T, s *exportServer) {
		stream := s.start("Export", 1, shortExport)[0]
		s.exceedBudget("app")

		// The client asks for more data each time that it has read a quarter of its window.
		for i := range shortExport {
			if i%(streamWindow/4/exportMessageBytes) == 0 {
				<-time.After(s.MaxStall - time.Second)
			}
			harness.NoError(t, stream.RecvMsg(&emptypb.Empty{}))
		}

		if err := stream.RecvMsg(&emptypb.Empty{}); !errors.Is(err, io.EOF) {
			t.Errorf("got %v, want the end of the stream", err)
		}
	})
}

func TestUnread_ATrustedProxyKeepsItsConnection(t *testing.T) {
	withExports(t, Config{TrustedProxies: proxies(t, balancer)}, func(_ *testing.T, s *exportServer) {
		s.start("Export", 1, shortExport)
		s.exceedBudget("app")
		<-time.After(10 * s.MaxStall)
		s.want(false, 1)
	})
}
