package node

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"

	"github.com/pemba-authz/pemba/cluster"
	nodev1 "github.com/pemba-authz/pemba/proto/pemba/node/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
)

var echoName = cluster.NodeName{Cluster: "c", ID: "n1"}

// An echoLeader is a gRPC server in virtual time. It returns the caller's term as the read index, after as many
// milliseconds, so a test can tell which request a response belongs to. Term 0 fails.
type echoLeader struct {
	nodev1.UnimplementedNodeServiceServer
	server       *grpc.Server
	listener     atomic.Pointer[bufconn.Listener]
	name         atomic.Pointer[cluster.NodeName]
	opened, open atomic.Int64
	client       cluster.Peer
}

func (l *echoLeader) ReadIndex(stream nodev1.NodeService_ReadIndexServer) error {
	l.opened.Add(1)
	l.open.Add(1)
	defer l.open.Add(-1)
	return serveCalls(stream, nil, func(r *nodev1.ReadIndexRequest) (*nodev1.ReadIndexResponse, error) {
		term := r.GetCaller().GetTerm()
		if term == 0 {
			return nil, cluster.ErrNotLeader
		}
		<-time.After(time.Duration(term) * time.Millisecond)
		return &nodev1.ReadIndexResponse{Revision: term}, nil
	})
}

func (l *echoLeader) start() {
	name := func() cluster.NodeName { return *l.name.Load() }
	s := grpc.NewServer(grpc.StreamInterceptor(func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		_ = stream.SendHeader(metadata.Pairs(nameKey, encodeName(name())))
		return handle(server, namedStream{stream, name(), name})
	}), grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveMinimum, PermitWithoutStream: true}))
	nodev1.RegisterNodeServiceServer(s, l)
	listener := bufconn.Listen(1 << 20)
	l.server = s
	l.listener.Store(listener)
	go func() { _ = s.Serve(listener) }()
}

func (l *echoLeader) read(t *testing.T, term uint64) {
	t.Helper()
	if got, err := l.client.ReadIndex(t.Context(), cluster.TermReport{Term: term}); got != term || err != nil {
		t.Errorf("got the read index %d, %v, want %d", got, err, term)
	}
}

func (l *echoLeader) wantOpen(t *testing.T, want int64) {
	t.Helper()
	synctest.Wait()
	if got := l.open.Load(); got != want {
		t.Errorf("got %d open streams, want %d", got, want)
	}
}

// echoTest runs a test whose client already has an idle stream.
func echoTest(t *testing.T, test func(*testing.T, *echoLeader)) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		p := New(nil)
		defer p.Close()
		l := &echoLeader{client: p.Peer("leader:7", echoName)}
		l.name.Store(&echoName)
		l.start()
		defer func() { l.server.Stop() }()
		p.Serve(nil, nil, func(ctx context.Context, _ string) (net.Conn, error) { return l.listener.Load().DialContext(ctx) })
		l.read(t, 1)
		test(t, l)
	})
}

func TestStreams_AreReusedUntilTheyExpire(t *testing.T) {
	echoTest(t, func(t *testing.T, l *echoLeader) {
		l.read(t, 2)
		if got := l.opened.Load(); got != 1 {
			t.Errorf("two calls opened %d streams, want 1", got)
		}
		<-time.After(streamLifetime)
		l.wantOpen(t, 0)
		l.read(t, 3)
		// The next stream expires during a call.
		<-time.After(streamLifetime - 50*time.Millisecond)
		l.read(t, 100)
	})
}

func TestStreams_LateResponseServesNoLaterRead(t *testing.T) {
	echoTest(t, func(t *testing.T, l *echoLeader) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		if got, err := l.client.ReadIndex(ctx, cluster.TermReport{Term: 20}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %d, %v, want a timeout", got, err)
		}
		l.read(t, 30)
		l.wantOpen(t, 1)
	})
}

func TestStreams_ConcurrentCallsGetTheirOwnResponses(t *testing.T) {
	echoTest(t, func(t *testing.T, l *echoLeader) {
		var wg sync.WaitGroup
		for i := range uint64(20) {
			wg.Go(func() {
				l.read(t, 1+i)
				l.read(t, 100-i)
			})
		}
		wg.Wait()
		l.wantOpen(t, 1)
	})
}

func TestStreams_ErrorKeepsItsMeaningAndEndsTheStream(t *testing.T) {
	echoTest(t, func(t *testing.T, l *echoLeader) {
		if _, err := l.client.ReadIndex(t.Context(), cluster.TermReport{}); !errors.Is(err, cluster.ErrNotLeader) {
			t.Errorf("got %v, want ErrNotLeader", err)
		}
		l.wantOpen(t, 0)
		l.read(t, 2)
	})
}

func TestStreams_FirstReadAfterARestartSucceeds(t *testing.T) {
	echoTest(t, func(t *testing.T, l *echoLeader) {
		l.server.Stop()
		synctest.Wait()
		l.start()
		l.read(t, 2)
	})
}

func TestStreams_EndWhenTheNodeJoinsAnotherCluster(t *testing.T) {
	echoTest(t, func(t *testing.T, l *echoLeader) {
		l.name.Store(&cluster.NodeName{Cluster: "other", ID: echoName.ID})
		if got, err := l.client.ReadIndex(t.Context(), cluster.TermReport{Term: 2}); !errors.As(err, new(*cluster.WrongNodeError)) {
			t.Errorf("got %d, %v, want a WrongNodeError", got, err)
		}
	})
}

func TestStreams_IdleOnesDoNotDelayAShutdown(t *testing.T) {
	m, own := alone(t)
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		listener := bufconn.Listen(1 << 20)
		server, client := New(nil), New(nil)
		defer client.Close()
		server.Serve(own.service, listener, nil)
		client.Serve(nil, nil, func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) })
		stub := nodev1.NewNodeServiceClient(namedConn{client, "leader:7", m.name()})
		_, termErr := stub.Term(t.Context())
		_, readErr := stub.ReadIndex(t.Context())
		start := time.Now()
		if err := errors.Join(termErr, readErr, server.Close()); err != nil || time.Since(start) > 0 {
			t.Errorf("Close took %v and returned %v, want no delay", time.Since(start), err)
		}
	})
}
