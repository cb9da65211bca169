package guard

import (
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"
)

// The client reads nothing, so a write by the server stays blocked. New calls must then wait until shutdown
// closes the connection.
func TestHeaders_ClientThatDoesNotReadCannotBeginManyCalls(t *testing.T) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	socket, err := listener.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	s := New(Config{})
	ctx := peer.NewContext(t.Context(), &peer.Peer{AuthInfo: &conn{raw: socket}})
	begin := func(calls int) {
		for range calls {
			if _, err := s.admitHeaders(ctx, &tap.Info{Header: metadata.Pairs("padding", strings.Repeat("x", 10_000))}); err != nil {
				t.Fatal(err)
			}
		}
	}
	s.stop()
	begin(100)

	go func() {
		// The write ends with an error when the socket is closed.
		_, _ = socket.Write(make([]byte, 64<<20))
	}()
	if _, err := client.Read(make([]byte, 1)); err != nil {
		t.Fatalf("read after calls without a blocked write: got %v, want an open connection", err)
	}
	begin(10)
	if !isClosed(socket) {
		t.Error("10 large calls began during a blocked write, want them to wait until the connection is closed")
	}
}
