package replica

import (
	"net"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/client"
)

// A gate forwards connections to a server. While it is closed, it holds back what it has
// received, as the buffers of a suspended program or a broken network do.
type gate struct {
	net.Listener
	to string

	mu     sync.Mutex
	opened *sync.Cond
	closed bool // guarded by mu
}

func newGate(t *testing.T, to string) *gate {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := &gate{Listener: l, to: to}
	g.opened = sync.NewCond(&g.mu)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			s, err := net.Dial("tcp", to)
			if err != nil {
				c.Close()
				continue
			}
			go g.forward(c, s)
			go g.forward(s, c)
		}
	}()
	t.Cleanup(func() {
		l.Close()
		g.set(false)
	})
	return g
}

func (g *gate) set(closed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = closed
	g.opened.Broadcast()
}

func (g *gate) forward(from, to net.Conn) {
	defer from.Close()
	defer to.Close()
	b := make([]byte, 64<<10)
	for {
		n, err := from.Read(b)
		g.mu.Lock()
		for g.closed {
			g.opened.Wait()
		}
		g.mu.Unlock()
		if _, writeErr := to.Write(b[:n]); err != nil || writeErr != nil {
			return
		}
	}
}

// While messages are held back, and when they arrive late, no answer is based on data older than
// MaxStaleness.
func TestCheck_NeverUsesARevokedPermissionTooLong(t *testing.T) {
	t.Parallel()
	const maxStaleness = 400 * time.Millisecond
	w := newWorld(t, "document:a#viewer@user:ann")
	g := newGate(t, w.server.Addr())
	behind := &world{t: t, Client: w.dial(client.Config{Addrs: []string{g.Addr().String()}, Timeout: 50 * time.Millisecond})}
	r := behind.open(Config{MaxStaleness: maxStaleness, MaxRemote: 1})
	local := ask(t, "document:a#view@user:ann", client.Any())
	for range 2 {
		g.set(true)
		revoked := w.remove("document:a#viewer@user:ann")
		at := time.Now()
		if a, err := r.Check(t.Context(), ask(t, "document:a#view@user:ann", client.AtLeast(revoked))); err == nil {
			t.Fatalf("with the token of the revocation, although the server is unreachable: %v", a.Decision)
		}
		isStale := false
		for isDenied := false; !isDenied; {
			asked := time.Since(at)
			a, err := r.Check(t.Context(), local)
			if err == nil && a.Allowed() && asked > maxStaleness {
				t.Fatalf("allowed %v after the revocation", asked)
			}
			isDenied = err == nil && !a.Allowed()
			if isDenied && !isStale {
				t.Fatal("denied while the revocation is held back")
			}
			if !isStale && asked > 2*maxStaleness {
				isStale = true
				g.set(false) // the messages from before the revocation arrive now
			}
		}
		granted := w.touch("document:a#viewer@user:ann")
		if a, err := r.Check(within(t), ask(t, "document:a#view@user:ann", client.AtLeast(granted))); err != nil || !a.Allowed() {
			t.Fatalf("after another grant: %v, %v", a.Decision, err)
		}
		awaitToken(t, r, granted)
	}
}
