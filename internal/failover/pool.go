// Package failover connects to several servers of one cluster, and moves calls and streams to
// another server when one fails. Package client and the command line share it.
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

// MaxServers is the maximum size of a Pool: the bits of a serverSet.
const MaxServers = 64

const (
	maxResponseBytes = 16 << 20 // of one message
	connectTimeout   = 20 * time.Second
	maxReconnectWait = time.Second      // a server that restarts is found soon
	keepaliveTime    = 11 * time.Second // without traffic, before a ping; servers refuse pings more often than every 10 s
	keepaliveTimeout = 4 * time.Second  // without an answer to a ping, before the connection is closed
)

// Config configures a Pool.
type Config struct {
	Addrs       []string          // 1 to MaxServers, HOST:PORT
	DialOptions []grpc.DialOption // with the transport credentials; they override this package's

	// Monitor is for programs that keep running. The Pool connects to all servers at once, watches
	// their health and prefers healthy ones. Otherwise it connects when a call needs a server, and
	// tries the servers in their order.
	Monitor bool
}

// A Pool has one connection to each server. It is safe for concurrent use.
type Pool struct {
	Servers []*Server // in the order of Config.Addrs

	monitor bool
	closed  context.Context // ends when Close begins
	close   context.CancelFunc

	mu    sync.Mutex     // held while loops grows, and while closed ends
	loops sync.WaitGroup // goroutines that watch and probe servers
}

// serverSet has the bit Server.Index of each member.
type serverSet uint64

func (set serverSet) has(s *Server) bool { return set&(1<<s.Index) != 0 }
func (set *serverSet) add(s *Server)     { *set |= 1 << s.Index }

// Open returns a Pool without waiting for a connection.
func Open(config Config) (*Pool, error) {
	if n := len(config.Addrs); n == 0 || n > MaxServers {
		return nil, fmt.Errorf("%d addresses, want 1 to %d", n, MaxServers)
	}
	p := &Pool{monitor: config.Monitor}
	p.closed, p.close = context.WithCancel(context.Background())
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

// Dial returns a single connection with the settings of those in a Pool.
func Dial(addr string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	return dial("passthrough", addr, options)
}

func dial(scheme, addr string, options []grpc.DialOption) (*grpc.ClientConn, error) {
	reconnect := backoff.DefaultConfig
	reconnect.BaseDelay, reconnect.MaxDelay = 100*time.Millisecond, maxReconnectWait
	return grpc.NewClient(scheme+":///"+addr, slices.Concat([]grpc.DialOption{
		grpc.WithDisableServiceConfig(),
		grpc.WithDisableRetry(), // a Call retries, because it knows which requests are safe to repeat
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

// Pick returns the best server, starting at the index first: a healthy one, else one that is
// connecting, else any.
func (p *Pool) Pick(first int) *Server { return p.pick(first, 0) }

// pick is Pick among the servers that are not in skip. nil = none is left.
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
	if !p.monitor || len(p.Servers) == 1 || !s.down.CompareAndSwap(false, true) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed.Err() == nil {
		p.loops.Go(func() { s.probe(p.closed) })
	}
}

// MaxSlowReads is how many reads in a row a server must answer too late before it counts as down.
const MaxSlowReads = 3

// RecordSlow counts a read that s answered too late.
func (p *Pool) RecordSlow(s *Server) {
	if s.slow.Add(1) >= MaxSlowReads {
		p.MarkDown(s)
	}
}

// RecordRead counts a read with the context ctx that s has answered or not. The deadline counts
// because it may be earlier than a hedge.
func (p *Pool) RecordRead(ctx context.Context, s *Server, answered bool) {
	switch {
	case !answered && ctx.Err() == context.DeadlineExceeded:
		p.RecordSlow(s)
	case answered && s.slow.Load() != 0:
		s.slow.Store(0)
	}
}
