package failover

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// A Server holds the connection to one address and the health that its Pool has observed.
type Server struct {
	Addr string
	// Index is the server's position in Pool.Servers.
	Index int
	Conn  *grpc.ClientConn

	// ready is true while the connection is established.
	ready atomic.Bool
	// down is set by Pool.MarkDown, and cleared when a health probe succeeds.
	down atomic.Bool
	// slow counts consecutive slow reads. A read is slow if it misses its deadline or if its hedged request
	// finishes first.
	slow atomic.Int32

	// probeDelay is the time until the next probe, and recoveredAt is when a probe last succeeded. Only the
	// goroutine that runs probe uses them.
	probeDelay  time.Duration
	recoveredAt time.Time
}

// These ranks order servers from worst to best.
const (
	failing = iota
	connecting
	healthy
)

// rank returns failing, connecting or healthy.
func (s *Server) rank() int {
	switch {
	case s.down.Load():
		return failing
	case !s.ready.Load():
		return connecting
	}
	return healthy
}

// IsHealthy reports whether s is connected and not down.
func (s *Server) IsHealthy() bool { return s.rank() == healthy }

// IsDown reports whether s has failed, and no probe has succeeded since.
func (s *Server) IsDown() bool { return s.down.Load() }

// SlowReads returns how many reads in a row were too slow on s.
func (s *Server) SlowReads() int { return int(s.slow.Load()) }

// connect waits until the connection is established, and reports whether it is. It returns early if dialing fails or ctx ends.
func (s *Server) connect(ctx context.Context) bool {
	for {
		s.Conn.Connect()
		state := s.Conn.GetState()
		if (state != connectivity.Idle && state != connectivity.Connecting) || !s.Conn.WaitForStateChange(ctx, state) {
			return state == connectivity.Ready
		}
	}
}

// watch keeps the connection open and s.ready up to date until ctx ends.
func (s *Server) watch(ctx context.Context) {
	for {
		state := s.Conn.GetState()
		s.ready.Store(state == connectivity.Ready)
		if state == connectivity.Idle {
			s.Conn.Connect()
		}
		if state == connectivity.Shutdown || !s.Conn.WaitForStateChange(ctx, state) {
			return
		}
	}
}

const (
	minProbeInterval = 50 * time.Millisecond
	maxProbeInterval = 5 * time.Second
	probeTimeout     = time.Second
	// stableAfter is how long a server must stay up before the backoff between probes is reset.
	stableAfter = 10 * time.Second
)

// probe sends health checks with exponential backoff, until one succeeds or ctx ends. If the server goes down
// again soon after recovering, the backoff continues from its previous value.
func (s *Server) probe(ctx context.Context) {
	if s.probeDelay == 0 || time.Since(s.recoveredAt) > stableAfter {
		s.probeDelay = minProbeInterval
	}
	for {
		timer := time.NewTimer(s.probeDelay/2 + rand.N(s.probeDelay))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return
		}
		s.probeDelay = min(2*s.probeDelay, maxProbeInterval)
		if s.CheckHealth(ctx) {
			s.recoveredAt = time.Now()
			s.slow.Store(0)
			s.down.Store(false)
			return
		}
	}
}

// CheckHealth sends a gRPC health check to s, and reports whether s is serving.
func (s *Server) CheckHealth(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	reply, err := healthpb.NewHealthClient(s.Conn).Check(ctx, &healthpb.HealthCheckRequest{})
	if status.Code(err) == codes.Unimplemented {
		// The server has no health service, but it has responded.
		return true
	}
	return err == nil && reply.GetStatus() == healthpb.HealthCheckResponse_SERVING
}
