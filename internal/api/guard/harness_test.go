package guard

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

var discard = slog.New(slog.DiscardHandler)

// deadline returns a context with a generous timeout, so that a request cannot hang a test.
func deadline(t testing.TB) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// serve serves s on loopback until the test ends, and returns its address.
func serve(t testing.TB, s *Server) string {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(lis) }()
	t.Cleanup(func() {
		if err := errors.Join(s.Shutdown(deadline(t)), <-served); err != nil {
			t.Errorf("shut down: %v", err)
		}
	})
	return lis.Addr().String()
}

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
