package guard

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// A conn is a client connection. It is stored in each request's context as the AuthInfo of the gRPC peer.
type conn struct {
	// Conn is the TLS connection, or the socket if there is no TLS.
	net.Conn
	// raw is the socket.
	raw   net.Conn
	table *connTable
	// head holds the bytes that were consumed to detect the protocol. Read replays these bytes before it
	// reads from Conn.
	head []byte
	// served is closed when the HTTP server has finished with the connection.
	served chan struct{}
	// acceptedAt and jitter determine when the connection is renewed. See port.isOld.
	acceptedAt time.Time
	jitter     float64
	// admitted is closed when the connection may be read. admittedAt is when it joined the anonymous
	// connections, or zero. It is guarded by connTable.mu.
	admitted   chan struct{}
	admittedAt time.Time

	// peer is the remote address of the socket, and isProxy reports whether that address is a trusted proxy.
	// To get the address of a request's client, use call.source instead.
	peer    source
	isProxy bool
	// certificate is the caller that the client's verified certificate identifies. It is zero if the
	// client has none.
	certificate authz.Caller
	// stop ends the goroutine that runs watchCertificate. It is nil if that goroutine was not started.
	stop func()

	// pendingCallBytes estimates the memory used by the gRPC calls that have started since awaitWrite was
	// last called. Only the goroutine that reads from the connection uses it.
	pendingCallBytes int
	// unseenCallBytes is how many header bytes of the latest gRPC call did not reach admitHeaders. See
	// frameReader. Only the goroutine that reads from the connection uses it.
	unseenCallBytes int

	// owner is who the connection is charged to. This is the first authenticated caller that used the
	// connection or, for a trusted proxy, proxiesOwner. It is nil while the connection is anonymous.
	owner atomic.Pointer[work.Owner]
	// spareProbe is true while the connection is using its spare health check. Each connection may run one
	// health check even when the health pool is full.
	spareProbe atomic.Bool
	// hasNamedOtherTenant is true once a gRPC call on the connection has had a TenantHeader that names a
	// tenant other than the default.
	hasNamedOtherTenant atomic.Bool

	mu sync.Mutex
	// lingering is the set of calls whose handlers have returned but whose responses are still queued in
	// gRPC. It is nil once the connection is closed. Guarded by mu.
	lingering map[*call]struct{}
}

// AuthType implements credentials.AuthInfo.
func (c *conn) AuthType() string { return "pemba" }

// connOf returns the client connection on which the gRPC call or HTTP request in ctx arrived.
func connOf(ctx context.Context) *conn {
	// Neither the lookup nor the type assertion can fail, because port.ServerHandshake and
	// http.Server.ConnContext store every connection as its peer's AuthInfo.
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

// CloseWrite shuts down only the sending side. net/http uses it so that a client that is still sending
// can read the last response, such as an error about its headers.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// addLingering adds a call to c.lingering. If the connection is closed, it adds nothing and reports false.
func (c *conn) addLingering(call *call) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lingering != nil {
		c.lingering[call] = struct{}{}
	}
	return c.lingering != nil
}

func (c *conn) removeLingering(call *call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.lingering, call)
}

// releaseLingering marks the connection as closed and releases its lingering calls. gRPC drops the
// responses of a closed connection without freeing them, so nothing else would release these calls.
func (c *conn) releaseLingering() {
	c.mu.Lock()
	calls := c.lingering
	c.lingering = nil
	c.mu.Unlock()
	for call := range calls {
		call.mu.Lock()
		call.releaseResponsesLocked()
		call.mu.Unlock()
	}
}

// sweepInterval is how often sweep runs. A closed connection may count toward the limits for this long.
const sweepInterval = 250 * time.Millisecond

// maxConnWait is how long a new connection may wait for room among the anonymous ones. It is also how long an
// anonymous connection counts as young. The wait is part of connectTimeout.
const maxConnWait = connectTimeout / 2

// A connTable counts and limits client connections. A connection is anonymous until an authenticated caller
// uses it. If there are too many anonymous connections, the table closes an old one. Rejecting the new
// connection instead would also lock out callers that are about to present credentials.
//
// In a burst, even the oldest connection is about to present credentials. So a connection that would evict a
// young one from its own network waits instead. It is not read while it waits, so only the kernel buffers its
// data. A network whose connections do not go on to authenticate falls back to eviction; see isFloodingLocked.
//
// A trusted proxy carries requests for many clients, so the per-address limit would be too low for it.
// Instead, all trusted proxies together get the share of one authenticated caller. Once that share is used
// up, their additional connections are treated normally.
type connTable struct {
	// clients is the budget of authenticated connections, which is shared among their owners.
	clients *budget
	// limit applies to all connections, including those that wait.
	limit int
	// maxAnonymous limits the anonymous connections that have been admitted.
	maxAnonymous int
	proxies      Proxies
	rejections   *rejectionLog

	// mu guards the fields below.
	mu   sync.Mutex
	open map[*conn]struct{}
	// Each open connection without an owner is in either waiting or anonymous.
	waiting, anonymous connQueues
	nAnonymous         int
	// ended counts each network's connections that have recently ended unauthenticated. It has at most limit entries.
	ended map[string]*recentCount
	// evicted holds the connections that unlock must close.
	evicted []*conn
	// isSweeping is true while a timer is set to call sweep.
	isSweeping bool
}

// connQueues lists connections by their network, oldest first. It has no empty lists.
type connQueues map[string][]*conn

func (q connQueues) add(c *conn) { q[c.peer.network] = append(q[c.peer.network], c) }

func (q connQueues) remove(c *conn) {
	q[c.peer.network] = slices.DeleteFunc(q[c.peer.network], func(other *conn) bool { return other == c })
	if len(q[c.peer.network]) == 0 {
		delete(q, c.peer.network)
	}
}

// longest returns the longest list. q must not be empty.
func (q connQueues) longest() []*conn {
	return slices.MaxFunc(slices.Collect(maps.Values(q)), func(a, b []*conn) int { return len(a) - len(b) })
}

// proxiesOwner is the owner that all connections from trusted proxies are charged to.
var proxiesOwner = work.Owner{Kind: "trusted", Name: "proxies"}

// newConnTable returns a table with the given connection limit. A quarter of the connections may be
// anonymous.
func newConnTable(limit int, proxies Proxies, rejections *rejectionLog) *connTable {
	anonymous := max(limit/4, 2)
	size := int64(max(limit-anonymous, 1))
	return &connTable{
		clients:      &budget{Budget: work.Budget{Name: "connections", Size: size}, pool: ClientPool, reason: apierr.ConnectionLimitExceeded},
		limit:        limit,
		maxAnonymous: anonymous,
		rejections:   rejections,
		proxies:      proxies,
		open:         map[*conn]struct{}{},
		waiting:      connQueues{},
		anonymous:    connQueues{},
		ended:        map[string]*recentCount{},
	}
}

// add registers a new connection. If there are then too many connections, it closes an older one. The caller
// must call await before it reads from the connection.
func (t *connTable) add(raw net.Conn) *conn {
	c := &conn{
		Conn:      raw,
		raw:       raw,
		table:     t,
		served:    make(chan struct{}),
		admitted:  make(chan struct{}),
		lingering: map[*call]struct{}{},
		jitter:    randomJitter(),
	}
	c.peer, c.isProxy = t.proxies.peer(raw.RemoteAddr())

	t.mu.Lock()
	defer t.unlock()
	c.acceptedAt = time.Now()
	t.open[c] = struct{}{}
	if !t.isSweeping {
		t.isSweeping = true
		time.AfterFunc(sweepInterval, t.sweep)
	}

	if c.isProxy && t.clients.Take(proxiesOwner, 1) == nil {
		c.owner.Store(&proxiesOwner)
		close(c.admitted)
	} else {
		t.waiting.add(c)
		t.advanceLocked(c.peer.network)
	}

	// At the total limit, the network with the most waiting connections makes room, by evicting young ones.
	for len(t.open) > t.limit && len(t.waiting) > 0 {
		t.admitLocked(t.waiting.longest()[0])
	}
	return c
}

// await blocks until c is admitted, which takes at most maxConnWait. It fails if ctx ends or c is evicted.
func (t *connTable) await(ctx context.Context, c *conn) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-c.admitted:
	case <-time.After(maxConnWait):
	}
	t.mu.Lock()
	defer t.unlock()
	t.advanceLocked(c.peer.network)
	// When many waits end together, c may have been evicted already. Its socket may still be open, and reading
	// it would take memory beyond the limit.
	if _, isOpen := t.open[c]; !isOpen {
		return net.ErrClosed
	}
	return nil
}

// advanceLocked admits a network's waiting connections in order, until one has to keep waiting.
func (t *connTable) advanceLocked(network string) {
	for len(t.waiting[network]) > 0 {
		next := t.waiting[network][0]
		wouldEvictYoung := t.hasUsedShareLocked(network) && time.Since(t.anonymous[network][0].admittedAt) < maxConnWait
		if wouldEvictYoung && time.Since(next.acceptedAt) < maxConnWait && !t.isFloodingLocked(network) {
			return
		}
		t.admitLocked(next)
	}
}

// shareLocked returns how many anonymous connections a network may have. Even legitimate clients start out
// anonymous, so the share is as large as an authenticated owner's.
func (t *connTable) shareLocked(network string) int64 {
	others := t.nAnonymous - len(t.anonymous[network])
	return max(work.Share(work.OwnerPart, int64(t.maxAnonymous), int64(others), 0), 1)
}

// hasUsedShareLocked reports whether a network has used up its share of the anonymous connections.
func (t *connTable) hasUsedShareLocked(network string) bool {
	return int64(len(t.anonymous[network])) >= t.shareLocked(network)
}

// admitLocked turns a waiting connection into an anonymous one. If c's network has used up its share, it evicts
// that network's oldest connection. Otherwise, if there are too many anonymous connections, it evicts the oldest
// one of the network that has the most.
func (t *connTable) admitLocked(c *conn) {
	var victim *conn
	if t.hasUsedShareLocked(c.peer.network) {
		victim = t.anonymous[c.peer.network][0]
	} else if t.nAnonymous >= t.maxAnonymous {
		victim = t.anonymous.longest()[0]
	}
	if victim != nil {
		t.removeLocked(victim)
		t.evicted = append(t.evicted, victim)
	}
	t.waiting.remove(c)
	t.anonymous.add(c)
	t.nAnonymous++
	c.admittedAt = time.Now()
	close(c.admitted)
}

// unlock unlocks t.mu, and then closes the evicted connections. Code that may admit a connection must use it.
func (t *connTable) unlock() {
	evicted := t.evicted
	t.evicted = nil
	t.mu.Unlock()
	for _, victim := range evicted {
		victim.raw.Close()
		victim.releaseLingering()
		t.rejections.add(victim.peer.address, "", &authz.Error{
			Reason:  apierr.ConnectionLimitExceeded,
			Message: fmt.Sprintf("closed the oldest connection without credentials; this node's limit is %d, of which each address gets a share", t.maxAnonymous),
		})
	}
}

// assign charges a connection to the owner that has just authenticated on it. It does nothing if the
// connection already has an owner. It returns an error if the owner has too many connections.
//
// There is one exception. If this particular caller has no connections yet, assign succeeds and leaves the
// connection anonymous. Otherwise a few accounts could use up their organization's share and lock out its
// administrator.
func (t *connTable) assign(c *conn, owner work.Owner) error {
	if c.owner.Load() != nil {
		return nil
	}
	t.mu.Lock()
	defer t.unlock()
	if _, isOpen := t.open[c]; !isOpen || c.owner.Load() != nil {
		return nil
	}
	if err := t.clients.take(owner, 1); err != nil {
		if _, held := t.clients.Held(owner); held == 0 && owner.Caller != "" {
			return nil
		}
		return err
	}
	t.removeAnonymousLocked(c)
	c.owner.Store(new(owner))
	t.advanceLocked(c.peer.network)
	return nil
}

// remove releases all resources of a closed connection. It is idempotent.
func (t *connTable) remove(c *conn) {
	t.mu.Lock()
	t.removeLocked(c)
	t.advanceLocked(c.peer.network)
	t.unlock()
	c.releaseLingering()
}

func (t *connTable) removeLocked(c *conn) {
	if _, isOpen := t.open[c]; !isOpen {
		return
	}
	delete(t.open, c)
	switch owner := c.owner.Load(); {
	case owner != nil:
		t.clients.Release(*owner, 1)
	case c.admittedAt.IsZero():
		t.waiting.remove(c)
	default:
		t.countEndedLocked(c.peer.network)
		t.removeAnonymousLocked(c)
	}
}

func (t *connTable) removeAnonymousLocked(c *conn) {
	t.nAnonymous--
	t.anonymous.remove(c)
}

// sweep removes the connections whose sockets were closed without a call to conn.Close. That happens when
// gRPC's own handshake fails, because gRPC then closes the socket directly.
//
// It also admits the waiting connections of networks whose share has grown, or whose oldest connection has aged.
// Finally, it closes the connections whose unread responses block their owner.
func (t *connTable) sweep() {
	t.mu.Lock()
	open := slices.Collect(maps.Keys(t.open))
	t.isSweeping = len(open) > 0
	if t.isSweeping {
		time.AfterFunc(sweepInterval, t.sweep)
	}
	for network := range t.waiting {
		t.advanceLocked(network)
	}
	t.unlock()
	for _, c := range open {
		if isClosed(c.raw) {
			t.remove(c)
		}
	}

	t.closeStalled(open)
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
	return []Usage{t.clients.usage(), {Pool: "anonymous", Limit: t.clients.Name, Used: int64(t.nAnonymous), Max: int64(t.maxAnonymous)}}
}
