package bench

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/client"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
)

var quiet = harness.Discard

// serve starts a server in this process, writes p to it and returns loopback
// connections.
func serve(t testing.TB, p *Population, cache int64, connections int) []*grpc.ClientConn {
	t.Helper()
	node, err := server.Open(t.Context(), server.Config{DataDir: t.TempDir(), CacheSize: cache, Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	conns := make([]*grpc.ClientConn, connections)
	for i := range conns {
		conns[i] = connect(t, node.Addr())
	}
	if _, err := p.Install(t.Context(), conns[0], ""); err != nil {
		t.Fatal(err)
	}
	return conns
}

func connect(t testing.TB, addr string) *grpc.ClientConn {
	t.Helper()
	options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
	if virtualnet.Current != nil {
		options = append(options, grpc.WithContextDialer(virtualnet.Current.Dial))
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// merging returns one client for each connection. The clients merge concurrent checks into batches.
func merging(t testing.TB, conns []*grpc.ClientConn) []*client.Client {
	t.Helper()
	clients := make([]*client.Client, len(conns))
	for i, conn := range conns {
		c, err := client.Dial(client.Config{Addrs: []string{strings.TrimPrefix(conn.Target(), "passthrough:///")}, Merge: client.MergeAlways})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		clients[i] = c
	}
	return clients
}

// faultyServer is a server with faults that a test defines.
type faultyServer struct {
	internalpb.UnimplementedEchoServiceServer
	pb.UnimplementedPermissionServiceServer
	check       func(*pb.CheckRequest) (*pb.CheckResponse, error)
	streamCheck func(grpc.BidiStreamingServer[pb.StreamCheckRequest, pb.StreamCheckResponse]) error
	listObjects func(grpc.ServerStreamingServer[pb.ListObjectsResponse]) error
}

func (s *faultyServer) Echo(_ context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
	return s.check(r)
}

func (s *faultyServer) Check(_ context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
	return s.check(r)
}

func (s *faultyServer) StreamCheck(stream grpc.BidiStreamingServer[pb.StreamCheckRequest, pb.StreamCheckResponse]) error {
	return s.streamCheck(stream)
}

func (s *faultyServer) ListObjects(_ *pb.ListObjectsRequest, stream grpc.ServerStreamingServer[pb.ListObjectsResponse]) error {
	return s.listObjects(stream)
}

// load returns a load on s with a limited number of requests.
func (s *faultyServer) load(t testing.TB, op Op, requests int64) Load {
	t.Helper()
	server := grpc.NewServer()
	internalpb.RegisterEchoServiceServer(server, s)
	pb.RegisterPermissionServiceServer(server, s)
	listener := virtualnet.Listen(t)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return Load{
		Conns: []*grpc.ClientConn{connect(t, listener.Addr().String())}, Op: op, Callers: 1, Requests: requests,
		Queries: population(t, workload.MinTuples, 1).Queries(1, 0),
	}
}
