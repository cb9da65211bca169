package transport

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/system/descriptors"
)

// port is the node port, which carries all connections between members. It serves both Raft and the node
// service (package api/node), so each member needs only one address.
//
// A connection begins with the protocol version and a byte that selects the service. If TLS is enabled, it
// protects these bytes, too.
type port struct {
	net.Listener
	advertised string
	tls        *TLS // nil for plaintext
	lineage    func() Lineage
	log        *slog.Logger

	// lastWarning is when the last version mismatch was logged, in Unix nanoseconds.
	lastWarning atomic.Int64

	raft, node *virtualListener
}

// TLS is the configuration of mutual TLS between nodes. Both sides must
// verify that the other node may be a member; there is no further check.
type TLS struct{ Server, Client *tls.Config }

// These bytes appear in the handshake: the client sends a connection kind, and the server accepts or rejects
// it. A server that does not speak the client's protocol responds with its own version instead; see
// member.Protocol.
const (
	connRaft byte = 'R'
	connNode byte = 'N'

	helloAccepted byte = '+'
	helloRejected byte = '-'
)

// warningInterval is the minimum time between two warnings about peers of another version.
const warningInterval = time.Minute

// handshakeTimeout is how long a new connection may take to send its first bytes.
const handshakeTimeout = 10 * time.Second

// A Lineage identifies a cluster and its latest recovery. Nodes with different lineages must not exchange
// Raft messages. They can meet if a node takes over an address from another cluster, or if a cluster was
// recovered without one of its members.
type Lineage struct {
	Cluster       string // the cluster's ID, or "" if it is unknown
	RecoveryEpoch uint64
}

// lineageSize is the length of an encoded lineage in bytes.
const lineageSize = 24

// append appends the encoding of l to dst: a 16-byte hash of the cluster ID, followed by the 8-byte recovery
// epoch. The hash is all zeros if the ID is unknown.
func (l Lineage) append(dst []byte) []byte {
	var digest [16]byte
	if l.Cluster != "" {
		sum := sha256.Sum256([]byte(l.Cluster))
		copy(digest[:], sum[:])
	}
	return binary.BigEndian.AppendUint64(append(dst, digest[:]...), l.RecoveryEpoch)
}

// matches reports whether a peer's encoded lineage has the same cluster and recovery epoch as l.
//
// A lineage without a cluster matches nothing. Otherwise a connection accepted now could stay open after the
// node has joined a different cluster. A lineage never changes once Raft has used it.
func (l Lineage) matches(theirs []byte) bool {
	return l.Cluster != "" && string(l.append(nil)) == string(theirs)
}

// listen opens the port and starts to accept connections.
func listen(cfg Options, lineage func() Lineage) (*port, error) {
	l, err := net.Listen("tcp", cfg.RaftAddr)
	if err != nil {
		return nil, err
	}

	p := &port{
		Listener:   descriptors.Limit(l, descriptors.Peers, cfg.Logger),
		advertised: cfg.AdvertiseAddr,
		tls:        cfg.TLS,
		lineage:    lineage,
		log:        cfg.Logger,
	}
	if p.advertised == "" {
		p.advertised = l.Addr().String()
	}

	addr := address(p.advertised)
	p.raft = newVirtualListener(addr)
	p.node = newVirtualListener(addr)
	go p.accept()
	return p, nil
}

// address is the address that this node advertises to other members. It may differ from the listen address.
type address string

func (a address) Network() string { return "tcp" }
func (a address) String() string  { return string(a) }

// accept runs until the listener is closed.
func (p *port) accept() {
	defer p.raft.Close()
	defer p.node.Close()
	for {
		conn, err := p.Listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			// The error may be temporary, such as too many open files.
			<-time.After(10 * time.Millisecond)
			continue
		}
		go p.route(conn)
	}
}

// route performs the handshake on conn, and hands conn to the listener of Raft or of the node service.
func (p *port) route(conn net.Conn) {
	_ = conn.SetDeadline(time.Now().Add(handshakeTimeout))
	if p.tls != nil {
		conn = tls.Server(conn, p.tls.Server)
	}
	listener, err := p.acceptHandshake(conn)
	if err != nil {
		conn.Close()
		return
	}
	_ = conn.SetDeadline(time.Time{})
	listener.deliver(conn)
}

// acceptHandshake performs the server side of the handshake on an incoming connection. It returns the
// listener that the connection is meant for.
func (p *port) acceptHandshake(conn net.Conn) (*virtualListener, error) {
	if err := p.acceptProtocol(conn); err != nil {
		return nil, err
	}
	var kind [1]byte
	if _, err := io.ReadFull(conn, kind[:]); err != nil {
		return nil, err
	}

	listener := p.node
	response := helloAccepted
	switch kind[0] {
	case connNode:
		// Skip the lineage check, because nodes also use the node service to join a cluster. The service
		// checks each call instead; see cluster.NodeName.
	case connRaft:
		listener = p.raft
		var theirs [lineageSize]byte
		if _, err := io.ReadFull(conn, theirs[:]); err != nil {
			return nil, err
		}
		if !p.lineage().matches(theirs[:]) {
			response = helloRejected
		}
	default:
		return nil, fmt.Errorf("connection for %q", kind[0])
	}

	if _, err := conn.Write([]byte{response}); err != nil {
		return nil, err
	}
	if response == helloRejected {
		return nil, errOtherLineage
	}
	return listener, nil
}

// maxProtocol is the highest possible protocol version. It is low enough that a version cannot be mistaken
// for a handshake response, or for the first byte of a TLS or HTTP connection.
const maxProtocol = 20

// acceptProtocol reads the protocol version of an incoming connection. If this node speaks a different
// version, it responds with its own version, logs a warning and returns an error.
func (p *port) acceptProtocol(conn net.Conn) error {
	var first [1]byte
	if _, err := io.ReadFull(conn, first[:]); err != nil {
		return err
	}

	version := int(first[0])
	if version > maxProtocol {
		return fmt.Errorf("the connection begins with %q, which is no protocol version", first[0])
	}
	err := member.CheckProtocol(version)
	if err == nil {
		return nil
	}

	now := time.Now().UnixNano()
	if last := p.lastWarning.Load(); now-last >= int64(warningInterval) && p.lastWarning.CompareAndSwap(last, now) {
		p.log.Warn("rejecting a connection from another node", "from", conn.RemoteAddr().String(), "err", err)
	}
	_, writeErr := conn.Write([]byte{member.Protocol})
	return errors.Join(err, writeErr)
}

var errOtherLineage = errors.New("the other node belongs to no cluster, to another one, or to another generation of this one")

// dial connects to a member's port.
func (p *port) dial(ctx context.Context, addr string, kind byte) (net.Conn, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}

	return p.establish(ctx, conn, addr, kind)
}

// establish starts TLS and performs the handshake on a new connection to addr. If that fails, it closes conn.
func (p *port) establish(ctx context.Context, conn net.Conn, addr string, kind byte) (net.Conn, error) {
	if deadline, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(deadline)
	}

	if p.tls != nil {
		conf := p.tls.Client
		if conf.ServerName == "" {
			conf = conf.Clone()
			conf.ServerName, _, _ = net.SplitHostPort(addr)
		}
		secure := tls.Client(conn, conf)
		if err := secure.HandshakeContext(ctx); err != nil {
			conn.Close()
			return nil, err
		}
		conn = secure
	}

	if err := p.sendHandshake(conn, kind); err != nil {
		conn.Close()
		return nil, err
	}
	_ = conn.SetDeadline(time.Time{})
	return conn, nil
}

// sendHandshake performs the client side of the handshake for a connection of the given kind. Success also
// means that the server has accepted this node's certificate.
func (p *port) sendHandshake(conn net.Conn, kind byte) error {
	hello := []byte{member.Protocol, kind}
	if kind == connRaft {
		hello = p.lineage().append(hello)
	}
	if _, err := conn.Write(hello); err != nil {
		return err
	}

	var response [1]byte
	if _, err := io.ReadFull(conn, response[:]); err != nil {
		return err
	}
	switch version := int(response[0]); {
	case response[0] == helloAccepted:
		return nil
	case version <= maxProtocol && version != member.Protocol:
		return member.CheckProtocol(version)
	}
	return errOtherLineage
}

// dialNode connects to the service of package api/node at addr.
func (p *port) dialNode(ctx context.Context, addr string) (net.Conn, error) {
	return p.dial(ctx, addr, connNode)
}

// raftStreams adapts the node port to raft.StreamLayer. Closing it closes the port.
type raftStreams struct {
	*virtualListener
	port             *port
	dialTimeout      time.Duration
	heartbeatTimeout time.Duration
	// onClose is called when an incoming connection ends. It must not block.
	onClose func()
}

// Accept returns the next incoming Raft connection.
func (s *raftStreams) Accept() (net.Conn, error) {
	conn, err := s.virtualListener.Accept()
	if err != nil {
		return nil, err
	}
	return &watchedConn{NewRequestConn(conn, s.heartbeatTimeout), s.onClose}, nil
}

// A watchedConn calls onClose when a read fails, as it does when the other side has closed the connection.
type watchedConn struct {
	net.Conn
	onClose func()
}

func (c *watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil {
		c.onClose()
	}
	return n, err
}

// dialTimeouts limits a connection attempt to this many election timeouts. TCP retransmits with exponential
// backoff, so starting a new attempt reconnects sooner after a network partition heals.
const dialTimeouts = 2

// Dial connects to another member's Raft.
func (s *raftStreams) Dial(addr raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), s.dialTimeout)
	defer cancel()
	return s.port.dial(ctx, string(addr), connRaft)
}

// Close stops listening. Existing connections stay open.
func (s *raftStreams) Close() error {
	s.virtualListener.Close()
	return s.port.Listener.Close()
}

// virtualListener is a net.Listener for connections that the node port has already accepted.
type virtualListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newVirtualListener(addr net.Addr) *virtualListener {
	return &virtualListener{addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// deliver waits until Accept takes conn. It closes conn if the listener is closed first.
func (l *virtualListener) deliver(conn net.Conn) {
	select {
	case l.conns <- conn:
	case <-l.closed:
		conn.Close()
	}
}

// Accept returns the next connection, or net.ErrClosed.
func (l *virtualListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close makes Accept return. It may be called more than once.
func (l *virtualListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr returns the advertised address, which Raft uses as this node's own.
func (l *virtualListener) Addr() net.Addr { return l.addr }
