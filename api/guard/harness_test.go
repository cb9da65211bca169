package guard

import (
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/test/harness"
)

var discard = harness.Discard

// deadline returns a context with a generous timeout, so that a call cannot hang a test.
var deadline = harness.Context

// serve runs a server on loopback until the test ends, and returns its address.
var serve = harness.Serve

// client serves s and returns a gRPC connection to it.
func client(t testing.TB, s *Server) *grpc.ClientConn {
	t.Helper()
	return dial(t, serve(t, s), insecure.NewCredentials())
}

func dial(t testing.TB, addr string, c credentials.TransportCredentials) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(c))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}
