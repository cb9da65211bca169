//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// takeOverAddress kills n, and lets the leader of another cluster answer at its address for a while.
// That node has the same ID. The other cluster must not be affected either.
func (m *nemesis) takeOverAddress(ctx context.Context, n *node) (err error) {
	c := m.cluster
	stranger := &node{
		sandbox: n.sandbox, id: n.name(), dir: filepath.Join(n.dir, "stranger"),
		grpc: c.address(n.sandbox.ip, "4000"), raft: c.address(n.sandbox.ip, "4001"),
	}
	if err := os.MkdirAll(stranger.dir, 0o700); err != nil {
		return err
	}
	args := []string{
		"serve", "--node-id", stranger.id, "--data-dir", stranger.dataDir(), "--listen", stranger.grpc, "--raft-addr", stranger.raft,
		"--admin-addr", "off", "--insecure", "--open", "--insecure-nodes",
	}
	if err := stranger.start(c.program.path, args, c.env); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stranger.kill(), os.RemoveAll(stranger.dir)) }()
	before, err := c.awaitStranger(stranger)
	if err != nil {
		return err
	}
	if err := n.kill(); err != nil {
		return err
	}
	// Starting the stranger only now would leave the others time to notice that the port is closed.
	stop, err := relay(n.sandbox, n.currentAddr(n.raft), stranger.raft)
	if err != nil {
		return err
	}
	m.hold(ctx)
	stop()
	if err := c.start(n); err != nil {
		return err
	}
	after, err := c.awaitStranger(stranger)
	if err == nil && (after.GetTerm() != before.GetTerm() || after.GetLastLogIndex() > before.GetLastLogIndex()+maxOwnEntries) {
		return fmt.Errorf("the foreign node has accepted requests: it went from entry %d of term %d to entry %d of term %d",
			before.GetLastLogIndex(), before.GetTerm(), after.GetLastLogIndex(), after.GetTerm())
	}
	return err
}

// maxOwnEntries bounds the entries that a new cluster without clients writes after it has become ready.
const maxOwnEntries = 5

// awaitStranger waits until a node outside the cluster is ready, and returns its status.
func (c *cluster) awaitStranger(stranger *node) (status *pb.StatusResponse, err error) {
	conn, err := c.dial(stranger.grpc)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), nodeTimeout)
	defer cancel()
	err = retryUntil(ctx, func() (err error) {
		status, err = pb.NewClusterServiceClient(conn).Status(ctx, &pb.StatusRequest{})
		if err == nil && !status.GetReady() {
			return errors.New("it is starting")
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("the foreign node does not get ready: %w\n%s", err, stranger.tail(15))
	}
	return status, nil
}

// relay passes the connections to the address from on to the address to, both in the sandbox s. The
// function stop closes all of them.
func relay(s *sandbox, from, to string) (stop func(), err error) {
	var l net.Listener
	err = s.do(func() (err error) {
		l, err = net.Listen("tcp", from)
		return err
	})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { relayConn(ctx, s, in, to) })
		}
	})
	return func() {
		l.Close()
		cancel()
		wg.Wait()
	}, nil
}

// relayConn connects in to the address to, until one side closes its connection or ctx ends.
func relayConn(ctx context.Context, s *sandbox, in net.Conn, to string) {
	defer in.Close()
	var out net.Conn
	err := s.do(func() (err error) {
		out, err = net.DialTimeout("tcp", to, dialTimeout)
		return err
	})
	if err != nil {
		return
	}
	defer out.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, pair := range [][2]net.Conn{{in, out}, {out, in}} {
		go func() { // ends when the connections are closed
			_, _ = io.Copy(pair[0], pair[1])
			cancel()
		}()
	}
	<-ctx.Done()
}
