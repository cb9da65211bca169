// Package failover connects to several servers of one cluster, and moves calls and streams to
// another server when one fails.
// This package is not part of the supported API and may change in any version.
package failover

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"

	"github.com/pemba-authz/pemba/proto/codec"
)

// MaxServers is the maximum number of servers in a Pool. It equals the number of bits in a serverSet.
const MaxServers = 64

const (
	// maxResponseBytes limits the size of one response message.
	maxResponseBytes = 16 << 20
	connectTimeout   = 20 * time.Second
	// maxReconnectWait is short, so that a restarted server is found soon.
	maxReconnectWait = time.Second
	// keepaliveTime is how long a connection may be idle before it is pinged. Servers reject pings that come
	// more often than every 10 s.
	keepaliveTime = 11 * time.Second
	// keepaliveTimeout is how long a ping may go unanswered before the connection is closed.
	keepaliveTimeout = 4 * time.Second
)

// Config configures a Pool.
type Config struct {
	// Addrs lists the HOST:PORT of 1 to MaxServers servers.
	Addrs []string
	// DialOptions must include the transport credentials. They override this package's options.
	DialOptions []grpc.DialOption

	// Monitor makes the Pool connect to all servers at once, watch their health and prefer healthy
	// ones. It suits long-running programs. Without it, the Pool connects only when a call needs a
	// server, and tries the servers in order.
	Monitor bool
}

// A Pool has one connection to each server. It is safe for concurrent use.
type Pool struct {
	// Servers has one element for each of Config.Addrs, in the same order.
	Servers []*Server

	monitor bool
	closed  context.Context // ends when Close begins
	close   context.CancelFunc

	// mu prevents MarkDown from starting a goroutine while Close is waiting for goroutines to exit.
	mu sync.Mutex
	// loops tracks the goroutines that watch and probe servers.
	loops sync.WaitGroup
}

// A serverSet is a bit set of servers, indexed by Server.Index.
type serverSet uint64

const allServers = ^serverSet(0)

func (set serverSet) has(s *Server) bool { return set&(1<<s.Index) != 0 }
func (set *serverSet) add(s *Server)     { *set |= 1 << s.Index }

// Open returns a Pool without waiting for a connection.
func Open(config Config) (*Pool, error) {
	if n := len(config.Addrs); n == 0 || n > MaxServers {
		return nil, fmt.Errorf("%d addresses, want 1 to %d", n, MaxServers)
	}
	p := &Pool{monitor: config.Monitor}
	p.closed, p.close = context.WithCancel(context.Background())
	// A monitored Pool lets gRPC resolve names, so that it notices when their addresses change.
	scheme := "passthrough"
	if p.monitor {
		scheme = "dns"
	}
	for i, addr := range config.Addrs {
		conn, err := dial(scheme, addr, config.DialOptions)
		if err != nil {
			p.Close()
			return nil, fmt.Errorf("dial %s: %w", addr, err)
		}
		s := &Server{Addr: addr, Index: i, Conn: conn}
		p.Servers = append(p.Servers, s)
		if p.monitor {
			p.loops.Go(func() { s.watch(p.closed) })
		}
	}
	return p, nil
}

// Dial returns a single connection that has the same settings as the connections of a Pool.
func Dial(addr string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	return dial("passthrough", addr, options)
}

// dial returns a connection to addr that uses the gRPC resolver named scheme. It does not wait.
func dial(scheme, addr string, options []grpc.DialOption) (*grpc.ClientConn, error) {
	reconnect := backoff.DefaultConfig
	reconnect.BaseDelay = 100 * time.Millisecond
	reconnect.MaxDelay = maxReconnectWait
	return grpc.NewClient(scheme+":///"+addr, slices.Concat([]grpc.DialOption{
		grpc.WithDisableServiceConfig(),
		grpc.WithDisableRetry(), // a Call retries, because it knows which requests are safe to retry
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: connectTimeout}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveTime, Timeout: keepaliveTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes), grpc.ForceCodecV2(codec.Codec{})),
		grpc.WithIdleTimeout(0), // a new connection costs more than an idle one
	}, options)...)
}

// Close closes the connections. Calls in flight fail.
func (p *Pool) Close() {
	p.mu.Lock()
	p.close()
	p.mu.Unlock()
	for _, s := range p.Servers {
		_ = s.Conn.Close() // it fails only if it is closed already
	}
	p.loops.Wait()
}

// Context returns a context that ends when Close begins.
func (p *Pool) Context() context.Context { return p.closed }

// Pick returns the best server. It prefers healthy servers, then servers that are connecting, and finally
// servers that are down. Ties are broken by order in p.Servers, starting at the given index and wrapping
// around.
func (p *Pool) Pick(first int) *Server { return p.pick(first, 0) }

// pick returns the best server that is not in skip, or nil if skip contains all servers.
func (p *Pool) pick(first int, skip serverSet) (best *Server) {
	bestRank := -1
	for i := range p.Servers {
		s := p.Servers[(first+i)%len(p.Servers)]
		if skip.has(s) {
			continue
		}
		rank := s.rank()
		if rank == healthy {
			return s
		}
		if rank > bestRank {
			best, bestRank = s, rank
		}
	}
	return best
}

// MarkDown makes calls prefer other servers until a probe of s succeeds.
func (p *Pool) MarkDown(s *Server) {
	if !p.monitor || len(p.Servers) == 1 || s.IsEdge() || !s.down.CompareAndSwap(false, true) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed.Err() == nil {
		p.loops.Go(func() { s.probe(p.closed) })
	}
}

// MaxSlowReads is the number of consecutive slow reads after which a server is marked as down.
const MaxSlowReads = 3

// RecordSlow records that s responded too late to a read, and marks s as down after MaxSlowReads such reads
// in a row.
func (p *Pool) RecordSlow(s *Server) {
	if s.slow.Add(1) >= MaxSlowReads {
		p.MarkDown(s)
	}
}

// RecordRead updates the slow-read count of s after a read. A response resets the count. A missed deadline on
// ctx increments it, so that a slow server is noticed even by callers with short deadlines.
func (p *Pool) RecordRead(ctx context.Context, s *Server, responded bool) {
	switch {
	case !responded && ctx.Err() == context.DeadlineExceeded:
		p.RecordSlow(s)
	case responded && s.slow.Load() != 0:
		s.slow.Store(0)
	}
}
