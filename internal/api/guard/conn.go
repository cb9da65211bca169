package guard

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// A conn is the connection of a client. It is the AuthInfo of its requests' peer.
type conn struct {
	net.Conn          // plaintext or TLS
	raw      net.Conn // below TLS
	table    *connTable
	head     []byte        // already read from Conn; Read returns it first
	served   chan struct{} // closed when the HTTP server has finished with the connection

	address     string // of the client, without the port
	network     string // the address, or its /64 prefix: one machine has that many in IPv6
	certificate Caller // that the client has proven to have; zero = none
	stop        func() // ends the goroutine that verifies the certificate again; nil = there is none

	lastCaller atomic.Pointer[cachedID] // most connections have one caller
	owner      atomic.Pointer[callerID] // the first verified caller; nil = none yet

	mu        sync.Mutex
	isClosed  bool  // guarded by mu
	lingering *call // guarded by mu; a list of the calls that have ended, with responses in gRPC's queue
}

// AuthType implements credentials.AuthInfo.
func (c *conn) AuthType() string { return "pemba" }

// connOf returns the connection of a gRPC client's call or of an HTTP request.
func connOf(ctx context.Context) *conn {
	// Neither step can fail, because port.ServerHandshake and http.Server.ConnContext make every
	// connection the AuthInfo of its peer.
	p, _ := peer.FromContext(ctx)
	return p.AuthInfo.(*conn)
}

func (c *conn) Read(b []byte) (int, error) {
	if len(c.head) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.head)
	c.head = c.head[n:]
	return n, nil
}

func (c *conn) Close() error {
	if c.stop != nil {
		c.stop()
	}
	defer c.table.remove(c)
	return c.Conn.Close()
}

// CloseWrite lets the client read the last response, for example that its headers are too
// large, while it is still sending.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// addLingering reports false if the connection is closed.
func (c *conn) addLingering(call *call) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isClosed {
		if call.next = c.lingering; call.next != nil {
			call.next.previous = call
		}
		c.lingering = call
	}
	return !c.isClosed
}

func (c *conn) removeLingering(call *call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if call.previous != nil {
		call.previous.next = call.next
	} else {
		c.lingering = call.next
	}
	if call.next != nil {
		call.next.previous = call.previous
	}
	call.previous, call.next = nil, nil
}

// releaseLingering is for a closed connection, whose responses gRPC drops without freeing them.
func (c *conn) releaseLingering() {
	c.mu.Lock()
	c.isClosed = true
	var calls []*call
	for call := c.lingering; call != nil; call = call.next {
		calls = append(calls, call)
	}
	c.mu.Unlock()
	for _, call := range calls {
		call.mu.Lock()
		call.releaseResponsesLocked()
		call.mu.Unlock()
	}
}

// sweepInterval is how long a closed connection may still count.
const sweepInterval = 250 * time.Millisecond

// A connTable counts connections. Each is anonymous until a verified caller uses it. Above the limits
// of anonymous connections, old ones are closed: refusing new ones would lock out callers with
// credentials, too.
type connTable struct {
	clients      *limiter
	maxAnonymous int // one address may have half
	refusals     *refusalLog

	mu         sync.Mutex
	open       map[*conn]struct{} // guarded by mu
	anonymous  map[string][]*conn // guarded by mu; by network, oldest first, without empty lists
	nAnonymous int                // guarded by mu
	isSweeping bool               // guarded by mu; a timer will call sweep
}

var connections = resource{"connections", apierr.TooManyConnections, "connections"}

func newConnTable(limit int, refusals *refusalLog) *connTable {
	anonymous := max(limit/4, 2)
	return &connTable{
		clients: newLimiter(connections, ClientPool, limit-anonymous, clientShare), maxAnonymous: anonymous, refusals: refusals,
		open: map[*conn]struct{}{}, anonymous: map[string][]*conn{},
	}
}

// add counts a new connection.
func (t *connTable) add(raw net.Conn) *conn {
	c := &conn{Conn: raw, raw: raw, table: t, served: make(chan struct{})}
	c.address, c.network = splitAddress(raw.RemoteAddr())
	if victim := t.insert(c); victim != nil {
		victim.raw.Close()
		t.remove(victim)
		t.refusals.add(victim.address, "", &authz.Error{Reason: connections.reason,
			Message: fmt.Sprintf("closed the oldest connection without credentials; this node's limit is %d, and half of that for one address", t.maxAnonymous)})
	}
	return c
}

func splitAddress(a net.Addr) (address, network string) {
	parsed, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return a.String(), a.String()
	}
	ip := parsed.Addr().Unmap()
	if ip.Is4() || ip.IsLoopback() {
		return ip.String(), ip.String()
	}
	return ip.String(), netip.PrefixFrom(ip, 64).Masked().String()
}

// insert returns the connection that must make room for c, nil = none.
func (t *connTable) insert(c *conn) (victim *conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if own := t.anonymous[c.network]; len(own) >= t.maxAnonymous/2 {
		victim = own[0]
	} else if t.nAnonymous >= t.maxAnonymous {
		victim = slices.MaxFunc(slices.Collect(maps.Values(t.anonymous)), func(a, b []*conn) int { return len(a) - len(b) })[0]
	}
	if victim != nil {
		t.removeLocked(victim)
	}
	t.open[c] = struct{}{}
	t.anonymous[c.network] = append(t.anonymous[c.network], c)
	t.nAnonymous++
	if !t.isSweeping {
		t.isSweeping = true
		time.AfterFunc(sweepInterval, t.sweep)
	}
	return victim
}

// assign counts a connection against a verified caller, unless it has an owner.
func (t *connTable) assign(c *conn, id callerID) error {
	if c.owner.Load() != nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, isOpen := t.open[c]; !isOpen || c.owner.Load() != nil {
		return nil
	}
	if err := t.clients.acquire(id, 1); err != nil {
		return err
	}
	t.removeAnonymousLocked(c)
	c.owner.Store(new(id))
	return nil
}

// remove returns what a closed connection holds. It may be repeated.
func (t *connTable) remove(c *conn) {
	t.mu.Lock()
	t.removeLocked(c)
	t.mu.Unlock()
	c.releaseLingering()
}

func (t *connTable) removeLocked(c *conn) {
	if _, isOpen := t.open[c]; !isOpen {
		return
	}
	delete(t.open, c)
	if owner := c.owner.Load(); owner != nil {
		t.clients.release(*owner, 1)
	} else {
		t.removeAnonymousLocked(c)
	}
}

func (t *connTable) removeAnonymousLocked(c *conn) {
	t.nAnonymous--
	t.anonymous[c.network] = slices.DeleteFunc(t.anonymous[c.network], func(other *conn) bool { return other == c })
	if len(t.anonymous[c.network]) == 0 {
		delete(t.anonymous, c.network)
	}
}

// sweep finds the connections that gRPC has closed directly: in plaintext, it gets the socket itself.
func (t *connTable) sweep() {
	t.mu.Lock()
	open := slices.Collect(maps.Keys(t.open))
	if t.isSweeping = len(open) > 0; t.isSweeping {
		time.AfterFunc(sweepInterval, t.sweep)
	}
	t.mu.Unlock()
	for _, c := range open {
		if isClosed(c.raw) {
			t.remove(c)
		}
	}
}

// isClosed reports whether Close has been called on a socket. It makes no system call.
func isClosed(c net.Conn) bool {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	return err != nil || raw.Control(func(uintptr) {}) != nil
}

func (t *connTable) usage() []Usage {
	t.mu.Lock()
	defer t.mu.Unlock()
	return []Usage{t.clients.usage(), {Pool: "anonymous", Limit: connections.name, Used: int64(t.nAnonymous), Max: int64(t.maxAnonymous)}}
}
