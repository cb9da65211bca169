package guard

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestConnections_OldAnonymousOnesAreEvicted(t *testing.T) {
	config := Config{Authenticator: Keys(findKey), MaxConnections: 16}
	withAndWithoutTLS(t, config, func(s *Server) { s.Register(echo("a.Service")) }, func(t *testing.T, s *fixture) {
		key := request{headers: map[string]string{"authorization": "Bearer right"}}
		if got := protocols["gRPC"](t, s, key); got != "" {
			t.Fatal(got)
		}
		var idle []net.Conn
		for range 10 {
			c := s.connect(t)
			write(t, c, http2Start)
			if _, err := c.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			idle = append(idle, c)
		}
		for _, c := range idle[:7] {
			if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatal("an old connection stays open")
			}
		}
		harness.Eventually(t, "they are counted", func() bool { return s.Rejections()[Rejection{Reason: "CONNECTION_LIMIT_EXCEEDED"}] == 7 })
		if used := s.conns.clients.usage().Used; used != 1 {
			t.Errorf("the client has %d connections, want its old one", used)
		}
	})
}

func TestConnections_CountAgainstTheirCaller(t *testing.T) {
	s := New(Config{Log: discard, MaxConnections: 16, Authenticator: Keys(func(key string) (string, bool) { return key, true })})
	s.Register(echo("a.Service"))
	addr := serve(t, s)
	connect := func(key string) (*grpc.ClientConn, error) {
		c := dial(t, addr, insecure.NewCredentials())
		return c, invoke(withKey(deadline(t), "Bearer "+key), c, "a.Service")
	}
	var conns []*grpc.ClientConn
	for i := range 10 {
		c, err := connect("greedy")
		// Callers with credentials have 12 of the 16 connections, and one caller gets three quarters of them.
		if (err == nil) != (i < 9) {
			t.Fatalf("connection %d: got %v, want only the first 9 to succeed", i, err)
		}
		conns = append(conns, c)
	}
	if _, err := connect("other"); err != nil {
		t.Errorf("another caller: %v", err)
	}
	for _, c := range conns {
		c.Close()
	}
	harness.Eventually(t, "closed connections are released", func() bool { return s.conns.clients.usage().Used == 1 })
}

func TestConnections_OneIPv6NetworkIsOneCaller(t *testing.T) {
	for from, want := range map[string]string{"[2001:db8::1:2]:1": "2001:db8::/64", "[::ffff:10.0.0.1]:1": "10.0.0.1"} {
		if got, _ := (Proxies{}).peer(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(from))); got.network != want {
			t.Errorf("%s: got %s, want %s", from, got.network, want)
		}
	}
}

// Space for an ID token lets an anonymous connection take more memory, so fewer of them may be open.
func TestConnections_SpaceForTokensHalvesTheAnonymousLimit(t *testing.T) {
	for tokenBytes, want := range map[int]int64{0: 100, 128 << 10: 50} {
		usage := New(Config{MaxConnections: 400, MaxTokenBytes: tokenBytes}).Usage()
		i := slices.IndexFunc(usage, func(u Usage) bool { return u.Pool == "anonymous" && u.Limit == "connections" })
		if got := usage[i].Max; got != want {
			t.Errorf("with tokens of %d bytes: got a limit of %d anonymous connections, want %d", tokenBytes, got, want)
		}
	}
}
