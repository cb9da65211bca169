package guard

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/test/harness"
)

// age makes all anonymous connections old enough to be evicted.
func (t *connTable) age() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, queue := range t.anonymous {
		for _, c := range queue {
			c.admittedAt = c.admittedAt.Add(-maxConnWait)
		}
	}
}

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
			s.conns.age()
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

// withTable runs a test with a virtual clock and a limit of 64 connections. Of those, 16 may be anonymous, and 12
// of them from one address.
func withTable(t *testing.T, test func(t *testing.T, table *connTable, connect func(ip string, n int) []*conn)) {
	synctest.Test(t, func(t *testing.T) {
		table := newConnTable(64, Proxies{}, newRejectionLog(discard, ""))
		test(t, table, func(ip string, n int) (conns []*conn) {
			for range n {
				conns = append(conns, table.add(&remoteConn{ip: ip}))
			}
			return conns
		})
	})
}

// wantStates checks how many of the connections wait, and how many have been closed.
func wantStates(t *testing.T, conns []*conn, wantWaiting, wantClosed int) {
	t.Helper()
	synctest.Wait()
	waiting, closed := 0, 0
	for _, c := range conns {
		select {
		case <-c.admitted:
		default:
			waiting++
		}
		if c.raw.(*remoteConn).isClosed.Load() {
			closed++
		}
	}
	if waiting != wantWaiting || closed != wantClosed {
		t.Errorf("got %d waiting and %d closed connections, want %d and %d", waiting, closed, wantWaiting, wantClosed)
	}
}

func TestConnections_OfABurstWaitForEachOther(t *testing.T) {
	withTable(t, func(t *testing.T, table *connTable, connect func(string, int) []*conn) {
		burst := connect("192.0.2.1", 60)
		for i, c := range burst {
			wantStates(t, burst, max(48-i, 0), 0)
			harness.NoError(t, table.await(t.Context(), c))
			// Five connections end unauthenticated, which is just under half of the share.
			if i%12 != 0 {
				harness.NoError(t, table.assign(c, work.Tenant("shop")))
			}
			if i%2 == 0 {
				table.remove(c)
			}
		}
	})
}

func TestConnections_WaitOnlyForYoungOnesAndNotForLong(t *testing.T) {
	withTable(t, func(t *testing.T, table *connTable, connect func(string, int) []*conn) {
		idle := connect("192.0.2.1", 4)
		<-time.After(time.Second + time.Millisecond)
		burst := connect("192.0.2.1", 13)
		var err error
		go func() { err = table.await(t.Context(), burst[12]) }()
		<-time.After(maxConnWait - time.Second)
		wantStates(t, idle, 0, 4)
		wantStates(t, burst, 1, 0)
		<-time.After(time.Second)
		wantStates(t, burst, 0, 1)
		harness.NoError(t, err)
		if table.await(t.Context(), burst[0]) == nil {
			t.Error("got no error for an evicted connection, want it to stay unread")
		}
	})
}

func TestConnections_DoNotWaitForLongBehindASlowBurst(t *testing.T) {
	withTable(t, func(t *testing.T, table *connTable, connect func(string, int) []*conn) {
		burst := connect("192.0.2.1", 25)
		<-time.After(maxConnWait - time.Second)
		for _, c := range burst[:12] {
			harness.NoError(t, table.assign(c, work.Tenant("shop")))
		}
		wantStates(t, burst, 1, 0)

		<-time.After(time.Second)
		wantStates(t, burst, 0, 1)
	})
}

func TestConnections_ThatWaitMakeRoomForOtherAddresses(t *testing.T) {
	withTable(t, func(t *testing.T, _ *connTable, connect func(string, int) []*conn) {
		flood := connect("192.0.2.1", 62)
		wantStates(t, flood, 50, 0)
		wantStates(t, connect("192.0.2.2", 3), 0, 0)
		wantStates(t, connect("192.0.2.2", 3), 3, 0)
		wantStates(t, flood, 46, 4)
	})
}

func TestConnections_ThatWaitAreNotReadAndDoNotDelayShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, lis := New(Config{Log: discard, MaxConnections: 16}), &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})}
		served, written := make(chan error, 1), make(chan error, 1)
		go func() { served <- s.Serve(lis) }()
		for range 3 {
			lis.connect()
		}
		synctest.Wait()
		go func() {
			_, err := lis.connect().Write([]byte("G"))
			written <- err
		}()
		synctest.Wait()
		began := time.Now()
		harness.NoError(t, errors.Join(s.Shutdown(t.Context()), <-served))
		if err := <-written; err == nil || time.Since(began) != 0 {
			t.Errorf("got %v after %v, want the connection to be closed at once, unread", err, time.Since(began))
		}
	})
}
