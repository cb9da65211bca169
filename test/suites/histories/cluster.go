//go:build linux

package histories

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/freeport"
)

// setup describes the cluster that a test wants to launch.
type setup struct {
	program program
	nodes   int
	// expect is the value of --bootstrap-expect. The default is the number of nodes.
	expect int
	// cut gives each node its own network, so that nodes can be cut off from each other.
	cut bool
	// disk gives each node its own file system of this many bytes. The cut field must also be set. If disk is
	// zero, the nodes use plain directories.
	disk int64
	// retention is the value of --history-retention. Zero selects the server's default.
	retention time.Duration
	// env holds additional environment variables for all nodes.
	env []string
	// flags holds additional flags for all nodes.
	flags []string
	// databases holds, for each node, the database URL or the absolute path of a file that contains the URL.
	// It is empty for a Raft cluster.
	databases []string
}

// usesRaft reports whether the nodes replicate their log with Raft instead of storing it in a database.
func (s setup) usesRaft() bool { return len(s.databases) == 0 }

// available returns a copy of s that this machine can run. It turns off per-node networks or disks if they
// cannot be created, and returns the reason as an error.
func (s setup) available() (_ setup, missing error) {
	switch {
	case canCut(s) && canUnshare() != nil:
		s.cut = false
		missing = canUnshare()
	case hasDisks(s) && canMount() != nil:
		s.disk = 0
		missing = canMount()
	}
	return s, missing
}

// cluster is a set of node processes on this machine. Call close to stop them.
type cluster struct {
	setup
	dir   string
	net   *network
	nodes []*node
	edges []*edge

	// conns holds one connection per node, followed by one per edge.
	conns []*grpc.ClientConn
	// flips is incremented when a memory corruption fault begins and again when it ends, so it is odd during
	// such a fault.
	flips atomic.Int64
	// hasRemoved is set once the test starts to remove any member from the cluster.
	hasRemoved atomic.Bool
}

// launch starts the cluster described by s, and waits until all nodes are ready. If this machine cannot
// provide per-node networks or disks, launch silently does without them. A test that injects faults must
// therefore call plan.checkFaults first.
func launch(ctx context.Context, dir string, s setup) (*cluster, error) {
	s, _ = s.available()
	c := &cluster{setup: s, dir: dir}
	var err error
	if canCut(s) {
		c.net, err = newSwitchedNetwork(s.nodes)
	} else {
		c.net, err = newLoopbackNetwork(s.nodes)
	}
	if err != nil {
		return nil, err
	}

	for i := range s.nodes {
		if err == nil {
			err = c.prepare(i)
		}
	}
	for _, n := range c.nodes {
		if err == nil {
			err = c.start(n)
		}
	}
	if err == nil {
		err = c.awaitAll(ctx)
	}
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, c.logs())
		c.close()
		return nil, err
	}
	return c, nil
}

// prepare adds a node to the cluster without starting it. It creates the node's directories and
// disk, chooses its addresses and opens a client connection.
func (c *cluster) prepare(index int) error {
	n := &node{index: index, sandbox: c.net.sandboxes[index], id: fmt.Sprint("n", index+1), dir: filepath.Join(c.dir, fmt.Sprint("node", index+1))}
	for _, dir := range []string{n.disk(), n.control()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
	}
	if hasDisks(c.setup) {
		if err := n.makeDisk(c.disk); err != nil {
			return err
		}
	}
	n.grpc = c.address(n.sandbox.ip, "5000")
	n.raft = c.address(n.sandbox.ip, "7000")
	conn, err := c.dial(n.grpc)
	if err != nil {
		return err
	}
	c.nodes = append(c.nodes, n)
	c.conns = append(c.conns, conn)
	return nil
}

// address returns a listen address for a node. If each node has its own network, the address is
// ip:port. Otherwise it is a free loopback address.
func (c *cluster) address(ip, port string) string {
	if c.net.canCut() {
		return net.JoinHostPort(ip, port)
	}
	return freeport.Addr()
}

// dial returns a client connection to a node. It reconnects quickly, because nodes restart often.
func (c *cluster) dial(addr string) (*grpc.ClientConn, error) { return c.dialWith(addr, c.reach) }

// dialWith is like c.dial, but uses the given dialer function.
func (c *cluster) dialWith(addr string, reach func(context.Context, string) (net.Conn, error)) (*grpc.ClientConn, error) {
	quick := backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.5, Jitter: 0.2, MaxDelay: 200 * time.Millisecond}
	return grpc.NewClient("passthrough:///"+addr,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(reach),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: quick, MinConnectTimeout: dialTimeout}))
}

// reach opens a connection to the node whose original address is addr, even if the node has moved
// to another port since.
func (c *cluster) reach(ctx context.Context, addr string) (net.Conn, error) {
	for _, n := range c.nodes {
		if n.grpc == addr {
			addr = n.currentAddr(addr)
			break
		}
	}
	return c.net.dial(ctx, addr)
}

// start starts the process of n with its existing data.
func (c *cluster) start(n *node) error {
	if c.usesRaft() || n.starts.Load() == 0 {
		return c.startProcess(n)
	}
	return c.supervise(n)
}

// supervise starts n, and restarts it until it becomes ready, as a service manager would. This is needed
// because a node exits if its database is unreachable at startup.
func (c *cluster) supervise(n *node) error {
	ctx, cancel := context.WithTimeout(context.Background(), nodeTimeout)
	defer cancel()
	return retryUntil(ctx, func() error {
		if n.current() == nil {
			if err := c.startProcess(n); err != nil {
				return err
			}
			n.expectExit()
		}
		select {
		case <-n.current().ended:
			if !strings.Contains(n.tail(3), "pemba: --database: ") {
				// The database did not cause this exit, so let the run report it as a violation.
				n.expectNoExit()
				return nil
			}
			n.end(0)
			return fmt.Errorf("node %s does not start: %s", n.name(), n.tail(5))
		default:
		}
		err := c.checkReady(ctx, n)
		if err == nil {
			n.expectNoExit()
		}
		return err
	})
}

func (c *cluster) startProcess(n *node) error {
	args := []string{"serve", "--node-id", n.name(), "--listen", n.currentAddr(n.grpc), "--admin-addr", "off"}
	args = append(args, c.flags...)
	if c.usesRaft() {
		args = append(args, "--data-dir", n.dataDir())
	} else {
		flag := "--database"
		if filepath.IsAbs(c.databases[n.index]) {
			flag = "--database-url-file"
		}
		args = append(args, flag, c.databases[n.index])
	}
	if c.net.canCut() {
		args = append(args, "--allow-plaintext", "--allow-unauthenticated", "--allow-node-plaintext")
	}
	if c.retention > 0 {
		args = append(args, "--history-retention", c.retention.String())
	}
	if c.usesRaft() && len(c.nodes) > 1 {
		args = append(args, "--raft-addr", n.currentAddr(n.raft), "--join", c.addresses())
		// Pass this flag even to a replacement node, because the Helm chart does.
		args = append(args, "--bootstrap-expect", fmt.Sprint(cmp.Or(c.expect, len(c.nodes))))
	}
	return n.start(cmp.Or(n.program, c.program.path), args, slices.Concat([]string{"PEMBA_FAULT_DIR=" + n.control()}, c.env, n.env))
}

// addresses returns the current client addresses of all nodes.
func (c *cluster) addresses() string {
	var all []string
	for _, n := range c.nodes {
		all = append(all, n.currentAddr(n.grpc))
	}
	return strings.Join(all, ",")
}

// awaitAll waits until every node serves requests.
func (c *cluster) awaitAll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	for _, n := range c.nodes {
		if why := n.unexpectedExit(); why != "" {
			return fmt.Errorf("node %s does not get ready: %s", n.name(), why)
		}
		if err := retryUntil(ctx, func() error { return c.checkReady(ctx, n) }); err != nil {
			return fmt.Errorf("node %s does not get ready: %w", n.name(), err)
		}
	}
	return nil
}

// checkReady returns an error unless n has caught up and, in a Raft cluster, knows a leader.
func (c *cluster) checkReady(ctx context.Context, n *node) error {
	st, err := c.status(ctx, n)
	switch {
	case err != nil:
		return err
	case !st.GetReady():
		return errors.New("it is catching up")
	case c.usesRaft() && st.GetLeaderId() == "":
		return errors.New("it knows no leader")
	}
	return nil
}

// checkHealthy returns an error unless every node is a voter that has caught up.
func (c *cluster) checkHealthy(ctx context.Context) error {
	for _, n := range c.nodes {
		if err := c.checkReady(ctx, n); err != nil {
			return err
		}
		st, err := c.status(ctx, n)
		if err != nil {
			return err
		}
		voters := 0
		for _, m := range st.GetMembers() {
			if m.GetVoter() {
				voters++
			}
		}
		if voters != len(c.nodes) {
			return fmt.Errorf("%d of %d nodes vote", voters, len(c.nodes))
		}
	}
	return nil
}

// status returns the status of n.
func (c *cluster) status(ctx context.Context, n *node) (*pb.GetStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return pb.NewClusterServiceClient(c.conns[n.index]).GetStatus(ctx, &pb.GetStatusRequest{})
}

// leader returns the current leader, or nil if there is none. If several nodes claim to be the leader, it
// picks the one with the highest term.
func (c *cluster) leader(ctx context.Context) *node {
	var found *node
	var term uint64
	for _, n := range c.nodes {
		if !n.isRunning() {
			continue
		}
		st, err := c.status(ctx, n)
		if err == nil && st.GetState() == pb.NodeState_NODE_STATE_LEADER && st.GetTerm() > term {
			found, term = n, st.GetTerm()
		}
	}
	return found
}

// close kills all processes of the cluster. It is safe to call twice.
func (c *cluster) close() {
	for _, e := range c.edges {
		e.close()
	}
	c.edges = nil
	for _, n := range c.nodes {
		if n.current() != nil {
			_ = n.kill()
		}
	}
	for _, conn := range c.conns {
		conn.Close()
	}
	c.conns = nil
	if c.net != nil {
		c.net.close()
		c.net = nil
	}
}

// logs returns the last lines of all nodes' logs.
func (c *cluster) logs() string {
	var b strings.Builder
	for _, n := range c.nodes {
		fmt.Fprintf(&b, "--- %s\n%s\n", n.name(), n.tail(30))
	}
	return b.String()
}
