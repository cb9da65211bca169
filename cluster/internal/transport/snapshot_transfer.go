package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// This file aborts a snapshot transfer when the other node goes silent. A machine that loses power closes no
// connection, and both ends have other work to do: the receiver cannot vote while Raft's main loop reads the
// snapshot, and the sender replicates nothing else to that follower.
//
// A transfer may take any amount of time, so only single reads and writes have timeouts. After the last byte,
// the follower sends nothing until it has restored the snapshot. TCP keepalives then show whether its machine
// is still there.

const (
	// A node waits for the next bytes of a request for receiveStallTimeouts heartbeat timeouts, but at least
	// for minReceiveStall, which leaves TCP time for several retransmissions.
	receiveStallTimeouts = 5
	minReceiveStall      = 5 * time.Second

	// sendStallTimeout is how long a follower may accept no bytes of a snapshot, or respond to no keepalive.
	// It is longer than the receiver's timeout, because the follower stops reading while it waits for its disk.
	// Linux reopens a full receive window in steps of up to 2 MiB, so a disk below about 100 KB/s can count as stalled.
	sendStallTimeout = 30 * time.Second
	// sendPollInterval is how often a blocked write checks for progress.
	sendPollInterval = time.Second
	// keepaliveInterval is the time between two TCP keepalives while a follower restores a snapshot.
	keepaliveInterval = 5 * time.Second

	// A restore may take restoreTimeout for every restoreTimeoutBytes of the snapshot, but never gets less than
	// restoreTimeout. This is a last resort for a proxy that responds to keepalives on behalf of a dead follower.
	restoreTimeout      = 10 * time.Minute
	restoreTimeoutBytes = 16 << 20
)

// A requestConn is an incoming Raft connection. It may be idle between requests, but it fails if a request
// stalls after its first byte. Raft never reads and writes it concurrently.
type requestConn struct {
	net.Conn
	timeout time.Duration
	// isInRequest is true if bytes have arrived since the last response.
	isInRequest bool
	// stalled is set after a timeout, and fails all later reads. Otherwise Raft would wait again to discard the
	// rest of the snapshot, and would mistake late bytes for a new request.
	stalled error
}

// NewRequestConn wraps an incoming Raft connection, so that reads fail if the sender goes silent during a request.
func NewRequestConn(conn net.Conn, heartbeatTimeout time.Duration) net.Conn {
	return &requestConn{Conn: conn, timeout: max(minReceiveStall, receiveStallTimeouts*heartbeatTimeout)}
}

func (c *requestConn) Read(p []byte) (int, error) {
	if c.stalled != nil {
		return 0, c.stalled
	}

	var deadline time.Time
	if c.isInRequest {
		deadline = time.Now().Add(c.timeout)
	}
	_ = c.SetReadDeadline(deadline) // If the connection is closed, the read reports that.

	n, err := c.Conn.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.stalled = fmt.Errorf("the other node has sent no data for %v: %w", c.timeout, err)
		return n, c.stalled
	}

	c.isInRequest = true
	return n, err
}

func (c *requestConn) Write(p []byte) (int, error) {
	c.isInRequest = false
	return c.Conn.Write(p)
}

// A snapshotConn is an outgoing connection for one snapshot. It must be below TLS, which cannot resume a write
// after a timeout.
type snapshotConn struct {
	net.Conn
	// readTimeout limits each read, unless it is 0.
	readTimeout time.Duration
	// detach stops watching the context.
	detach func() bool
}

// NewSnapshotConn wraps an outgoing connection, so that it is closed if a write stalls or ctx ends.
func NewSnapshotConn(ctx context.Context, conn net.Conn) net.Conn {
	return &snapshotConn{Conn: conn, detach: context.AfterFunc(ctx, func() { conn.Close() })}
}

// SetDeadline turns Raft's deadline for the whole transfer into a timeout for the response alone.
func (c *snapshotConn) SetDeadline(deadline time.Time) error {
	c.readTimeout = 0
	if !deadline.IsZero() {
		c.readTimeout = time.Until(deadline)
	}

	return c.SetReadDeadline(deadline)
}

func (c *snapshotConn) Read(p []byte) (int, error) {
	if c.readTimeout != 0 {
		_ = c.SetReadDeadline(time.Now().Add(c.readTimeout)) // If the connection is closed, the read reports that.
	}

	return c.Conn.Read(p)
}

// Write fails if it makes no progress for sendStallTimeout. It polls, because the kernel wakes a blocked writer
// only when a large part of the send buffer is free. On a slow link, that can take longer than the timeout.
func (c *snapshotConn) Write(p []byte) (int, error) {
	written := 0
	for stalledFor := time.Duration(0); stalledFor < sendStallTimeout; {
		_ = c.SetWriteDeadline(time.Now().Add(sendPollInterval)) // If the connection is closed, the write reports that.
		n, err := c.Conn.Write(p[written:])
		written += n

		switch {
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return written, err
		case n > 0:
			stalledFor = 0
		default:
			stalledFor += sendPollInterval
		}
	}

	// Close the connection now, or TLS would wait just as long to send its closing message.
	c.Close()
	return written, fmt.Errorf("the other node has accepted no data for %v: %w", sendStallTimeout, os.ErrDeadlineExceeded)
}

func (c *snapshotConn) Close() error {
	c.detach()
	return c.Conn.Close()
}

// snapshotDialer opens connections that the kernel breaks once the other machine has been silent for sendStallTimeout.
var snapshotDialer = net.Dialer{
	Control: limitRetransmissions,
	KeepAliveConfig: net.KeepAliveConfig{
		Enable:   true,
		Idle:     keepaliveInterval,
		Interval: keepaliveInterval,
		Count:    int(sendStallTimeout/keepaliveInterval) - 1,
	},
}

// snapshotStreams is the raft.StreamLayer for outgoing snapshots. Its listener gets no connections.
type snapshotStreams struct {
	*virtualListener
	// ctx ends when the node stops.
	ctx         context.Context
	port        *port
	dialTimeout time.Duration
}

// Dial connects to another member's Raft.
func (s *snapshotStreams) Dial(addr raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, s.dialTimeout)
	defer cancel()

	conn, err := snapshotDialer.DialContext(ctx, "tcp", string(addr))
	if err != nil {
		return nil, err
	}

	return s.port.establish(ctx, NewSnapshotConn(s.ctx, conn), string(addr), connRaft)
}

// network sends Raft's requests over the node port. Snapshots have their own transport, because they need
// different timeouts.
type network struct {
	*raft.NetworkTransport
	snapshots *raft.NetworkTransport
}

// newNetwork starts to serve the Raft connections of t.port.
func (t *Transport) newNetwork() *network {
	dialTimeout := dialTimeouts * t.conf.ElectionTimeout

	requests := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: &raftStreams{
			virtualListener:  t.port.raft,
			port:             t.port,
			dialTimeout:      dialTimeout,
			heartbeatTimeout: t.conf.HeartbeatTimeout,
			onClose:          t.NoteClosedConnection,
		},
		MaxPool: poolSize,
		Timeout: rpcTimeout,
		Logger:  t.conf.Logger,
	})

	streams := &snapshotStreams{
		virtualListener: newVirtualListener(t.port.raft.Addr()),
		ctx:             t.ctx,
		port:            t.port,
		dialTimeout:     dialTimeout,
	}

	return &network{NetworkTransport: requests, snapshots: newSnapshotTransport(streams, t.conf.Logger)}
}

// newSnapshotTransport returns a transport that opens a new connection for each snapshot.
func newSnapshotTransport(streams raft.StreamLayer, logger hclog.Logger) *raft.NetworkTransport {
	snapshots := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: streams, Timeout: restoreTimeout, Logger: logger})
	snapshots.TimeoutScale = restoreTimeoutBytes
	return snapshots
}

// InstallSnapshot implements raft.Transport.
func (n *network) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	return n.snapshots.InstallSnapshot(id, target, args, resp, data)
}

// Close implements raft.WithClose.
func (n *network) Close() error {
	return errors.Join(n.NetworkTransport.Close(), n.snapshots.Close())
}
