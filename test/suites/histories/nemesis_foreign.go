//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/faultproxy"
)

// takeOverAddress simulates an unrelated cluster taking over n's address. It kills n, and for a while
// forwards n's Raft address to that cluster's leader, which has the same node ID as n. Neither cluster may be
// affected by the other.
func (nem *nemesis) takeOverAddress(ctx context.Context, n *node) (err error) {
	c := nem.cluster
	foreign := &node{
		sandbox: n.sandbox,
		id:      n.name(),
		dir:     filepath.Join(n.dir, "stranger"),
		grpc:    c.address(n.sandbox.ip, "4000"),
		raft:    c.address(n.sandbox.ip, "4001"),
	}
	if err := os.MkdirAll(foreign.dir, 0o700); err != nil {
		return err
	}

	args := []string{
		"serve", "--node-id", foreign.id, "--data-dir", foreign.dataDir(), "--listen", foreign.grpc, "--raft-addr", foreign.raft,
		"--admin-addr", "off", "--allow-plaintext", "--allow-unauthenticated", "--allow-node-plaintext",
	}
	if err := foreign.start(c.program.path, args, c.env); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, foreign.kill(), os.RemoveAll(foreign.dir)) }()
	before, err := c.awaitForeignNode(foreign)
	if err != nil {
		return err
	}

	if err := n.kill(); err != nil {
		return err
	}
	// Use a relay instead of starting the foreign node on n's port. Startup is slow, and the other nodes
	// would notice the closed port in the meantime.
	proxy, err := relay(n.sandbox, n.currentAddr(n.raft), foreign.raft)
	if err != nil {
		return err
	}
	nem.hold(ctx)
	proxy.Close()
	if err := c.start(n); err != nil {
		return err
	}

	after, err := c.awaitForeignNode(foreign)
	if err != nil {
		return err
	}
	if after.GetTerm() != before.GetTerm() || after.GetLastLogIndex() > before.GetLastLogIndex()+maxOwnEntries {
		return fmt.Errorf("the foreign node has accepted requests: it went from entry %d of term %d to entry %d of term %d",
			before.GetLastLogIndex(), before.GetTerm(), after.GetLastLogIndex(), after.GetTerm())
	}
	return nil
}

// maxOwnEntries is the most log entries that a new, idle cluster should write after it becomes ready.
const maxOwnEntries = 5

// awaitForeignNode waits until a node outside the cluster is ready, and returns its status.
func (c *cluster) awaitForeignNode(foreign *node) (status *pb.GetStatusResponse, err error) {
	conn, err := c.dial(foreign.grpc)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), nodeTimeout)
	defer cancel()
	err = retryUntil(ctx, func() (err error) {
		status, err = pb.NewClusterServiceClient(conn).GetStatus(ctx, &pb.GetStatusRequest{})
		if err == nil && !status.GetReady() {
			return errors.New("it is starting")
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("the foreign node does not get ready: %w\n%s", err, foreign.tail(15))
	}
	return status, nil
}

// relay forwards connections from one address to another, both in the sandbox s.
func relay(s *sandbox, from, to string) (*faultproxy.Proxy, error) {
	listen := func() (l net.Listener, err error) {
		err = s.do(func() (err error) {
			l, err = net.Listen("tcp", from)
			return err
		})
		return l, err
	}
	dial := func(_ context.Context, addr string) (conn net.Conn, err error) {
		err = s.do(func() (err error) {
			conn, err = net.DialTimeout("tcp", addr, dialTimeout)
			return err
		})
		return conn, err
	}
	return faultproxy.Open(faultproxy.Config{Targets: []string{to}, Listen: listen, Dial: dial})
}
