//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/test/faultproxy"
	"github.com/pemba-authz/pemba/test/freeport"
)

// edgeStaleness is the value of --max-staleness for edges. Some of the faults injected into edges last longer
// than this limit.
const edgeStaleness = 2 * time.Second

// An edge is a "pemba serve --follow" process. It runs in the test's own network namespace and reaches the
// nodes through a proxy, so the test can cut it off without root privileges.
type edge struct {
	*node
	args []string
	link *faultproxy.Proxy
}

// startEdges starts n edges without waiting for them to become ready. Half of them are partial edges, which
// replicate only the data needed for two permissions.
func (c *cluster) startEdges(n int) error {
	for i := range n {
		sandbox, err := newSandbox("127.0.0.1", 0)
		if err != nil {
			return err
		}
		id := fmt.Sprint("edge", i+1)
		e := &edge{node: &node{id: id, index: len(c.conns), sandbox: sandbox, dir: filepath.Join(c.dir, id), grpc: freeport.Addr(), isEdge: true}}
		c.edges = append(c.edges, e)

		conn, err := c.dialWith(e.grpc, func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		})
		if err != nil {
			return err
		}
		c.conns = append(c.conns, conn)

		var targets []string
		for _, n := range c.nodes {
			targets = append(targets, n.grpc)
		}
		if e.link, err = faultproxy.Open(faultproxy.Config{Targets: targets, Dial: c.reach}); err != nil {
			return err
		}

		e.args = []string{
			"serve", "--node-id", id, "--listen", e.grpc, "--admin-addr", "off", "--follow", strings.Join(e.link.Addrs(), ","), "--follow-tenants", "default",
			"--max-staleness", edgeStaleness.String(),
		}
		if i%2 == 1 {
			e.args = append(e.args, "--follow-permissions", "doc#view,secret#view")
		}
		if err := errors.Join(os.MkdirAll(e.dir, 0o700), e.start(c.program.path, e.args, nil)); err != nil {
			return err
		}
	}
	return nil
}

func (e *edge) close() {
	if e.current() != nil {
		_ = e.kill()
	}
	if e.link != nil {
		e.link.Close()
	}
	e.sandbox.close()
}

// injectEdgeFaults injects faults into all edges concurrently until ctx ends.
func (r *run) injectEdgeFaults(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for i, e := range r.cluster.edges {
		wg.Go(func() {
			if err := r.injectFaultsIntoEdge(ctx, e, rand.New(rand.NewPCG(r.seed, 2<<32+uint64(i)))); err != nil {
				r.history.violation("edge %s: %v", e.name(), err)
			}
		})
	}
}

// injectFaultsIntoEdge repeatedly kills, suspends and disconnects e until ctx ends. Each round injects all
// three faults in random order. In the first round, the suspension and the disconnection last longer than
// edgeStaleness.
func (r *run) injectFaultsIntoEdge(ctx context.Context, e *edge, random *rand.Rand) error {
	length := edgeStaleness + time.Second
	faults := []func() error{
		func() error { return errors.Join(e.kill(), e.start(r.program.path, e.args, nil)) },
		func() error {
			err := e.signal(syscall.SIGSTOP, false)
			wait.Sleep(ctx, length)
			return errors.Join(err, e.signal(syscall.SIGCONT, false))
		},
		func() error {
			e.link.Hang()
			defer e.link.Resume()
			wait.Sleep(ctx, length)
			return nil
		},
	}

	for {
		for _, i := range random.Perm(len(faults)) {
			if !wait.Sleep(ctx, time.Duration(500+random.IntN(1000))*time.Millisecond) {
				return nil
			}
			if why := e.unexpectedExit(); why != "" {
				return errors.New(why)
			}
			if err := faults[i](); err != nil {
				return err
			}
		}
		length = time.Duration(random.Int64N(int64(3 * edgeStaleness)))
	}
}

// queryEdge sends random checks to e at random consistency levels until ctx ends. It sometimes writes just
// before a check, to test that the edge sees very recent changes when the level requires it.
func (c *client) queryEdge(ctx context.Context, e *edge) {
	for c.think(ctx) {
		if c.rand.IntN(4) == 0 {
			c.write(ctx, randomUpdates(c.rand)...)
		}
		l, t := c.randomLevel()
		_, _ = c.check(ctx, e.node, randomQuery(c.rand), l, t)
	}
}

// awaitEdges waits until every edge serves checks at consistency "latest" again.
func (r *run) awaitEdges(ctx context.Context, c *client) error {
	for _, e := range r.cluster.edges {
		err := retryUntil(ctx, func() error {
			_, err := c.check(ctx, e.node, randomQuery(c.rand), latest, token{})
			return err
		})
		if err != nil {
			return fmt.Errorf("%s does not answer at latest: %w\n%s", e.name(), err, e.tail(20))
		}
	}
	return nil
}
