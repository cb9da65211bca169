package failover

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	// edgeWait is the timeout for a call's first attempt on an edge.
	edgeWait = time.Second
	// edgeProbeTimeout is the timeout for a health probe of an edge.
	edgeProbeTimeout = 250 * time.Millisecond
	// edgeBackoffFactor scales the backoff after a failed probe. Calls skip the edge for this many times the
	// probe's duration. An edge that hangs is therefore probed rarely, while an edge that refuses connections
	// is probed again almost immediately.
	edgeBackoffFactor = 10

	// MaxEdgeDelay is the most time that a call can lose to an unresponsive edge.
	MaxEdgeDelay = edgeWait + edgeProbeTimeout
)

// An Edge is a read-only node that calls try before the servers of their Pool. It is safe for concurrent use.
type Edge struct {
	server Server
	// isDown is true if the last probe got no response.
	isDown atomic.Bool

	mu sync.Mutex
	// nextProbe is the earliest time of the next probe. It is in the future while a probe runs. Guarded by mu.
	nextProbe time.Time
}

// OpenEdge returns an Edge without waiting for a connection. The options must include the transport credentials.
func OpenEdge(addr string, options []grpc.DialOption) (*Edge, error) {
	conn, err := dial("dns", addr, options)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, err)
	}
	conn.Connect()
	// The index MaxServers marks the server as an edge. It is outside the range of a serverSet.
	return &Edge{server: Server{Addr: addr, Index: MaxServers, Conn: conn}}, nil
}

// Close closes the connection. Calls in flight fail.
func (e *Edge) Close() {
	_ = e.server.Conn.Close() // it fails only if it is closed already
}

// IsUp reports whether e is not nil, and has not failed its last probe.
func (e *Edge) IsUp() bool { return e != nil && !e.isDown.Load() }

// IsEdge reports whether s is an edge instead of one of the servers in a Pool.
func (s *Server) IsEdge() bool { return s.Index == MaxServers }

// probe sends a health check to e and updates e.isDown, unless the next probe is not due yet. It uses at most
// a quarter of the call's remaining time.
//
// A separate probe is needed because a query can also time out on a healthy edge, if it is expensive or waits
// for the cluster.
func (e *Edge) probe(ctx context.Context, remaining time.Duration) {
	start := time.Now()
	limit := min(edgeProbeTimeout, remaining/4)
	if limit <= 0 || !e.claimProbe(start, limit) {
		return
	}
	// Clear the metadata, which may contain the key for the cluster.
	limited, cancel := context.WithTimeout(metadata.NewOutgoingContext(ctx, nil), limit)
	defer cancel()
	_, err := healthpb.NewHealthClient(e.server.Conn).Check(limited, &healthpb.HealthCheckRequest{})
	if ctx.Err() != nil {
		return
	}
	isDown := isTransportFailure(err)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.isDown.Store(isDown)
	e.nextProbe = time.Now()
	if isDown {
		e.nextProbe = e.nextProbe.Add(edgeBackoffFactor * min(time.Since(start), limit))
	}
}

// claimProbe reports whether the caller should send a probe now. If it returns true, other callers are kept
// from probing for the given duration.
func (e *Edge) claimProbe(now time.Time, limit time.Duration) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if now.Before(e.nextProbe) {
		return false
	}
	e.nextProbe = now.Add(limit)
	return true
}

// isTransportFailure reports whether err comes from the connection or from a timeout, and not from a server.
func isTransportFailure(err error) bool { return IsTemporary(err) && Reason(err) == "" }

// An edgeState tracks one Call's attempts on its Policy.Edge.
type edgeState struct {
	// isOver is true once this round has moved on to the servers of the Pool.
	isOver bool
	// hasFailed is true once an attempt on the edge has failed.
	hasFailed bool
	// hasRejected is true once the edge has told the caller to back off. Later attempts then get the full
	// remaining time, because an early timeout would shift the edge's load to the cluster.
	hasRejected bool
	// isOnly is true if the call is pinned to the edge. That happens once the edge has sent part of a list,
	// because cluster nodes do not accept an edge's cursors.
	isOnly bool
}

// choose returns the server for the next attempt. Each round begins with the edge, so that a call that keeps
// retrying notices when the edge recovers.
func (c *Call) choose(ctx context.Context) *Server {
	edge := c.policy.Edge
	if edge == nil || c.edge.isOver {
		return c.Next()
	}
	if !c.edge.isOnly && !edge.IsUp() {
		edge.probe(ctx, c.remaining(ctx))
	}
	if c.edge.isOnly || edge.IsUp() {
		return &edge.server
	}
	c.edge.isOver = true
	return c.Next()
}

// edgeTimeout returns how long an attempt on the edge may take. The first attempt gets at most edgeWait. A
// later attempt happens only if the cluster has failed too. It gets more time, in case the query is simply
// expensive.
func (c *Call) edgeTimeout(ctx context.Context) time.Duration {
	switch remaining := c.remaining(ctx); {
	case c.edge.isOnly, c.edge.hasRejected:
		return remaining
	case c.edge.hasFailed:
		return remaining / 2
	default:
		return min(remaining/2, edgeWait)
	}
}

// leaveEdge handles an error from the edge, and reports whether the call should fall back to the cluster. If
// not, the caller handles err as if the edge were the only server.
func (c *Call) leaveEdge(ctx context.Context, s *Server, err error) bool {
	c.edge.hasFailed = true
	reason := Reason(err)
	switch {
	case c.edge.isOnly, c.policy.IsMerged && reason == apierr.NotServedByEdge:
		// Do not fall back to the cluster.
	case isForCluster(reason):
		c.policy.Edge = nil
		return true
	case IsTemporary(err) && (reason == "" || Status(err).Code() != codes.ResourceExhausted):
		c.record(ctx, s, err)
		if isTransportFailure(err) {
			c.policy.Edge.probe(ctx, c.remaining(ctx))
		}
		c.edge.isOver = true
		return true
	}
	c.tried = allServers
	c.edge.hasRejected = true
	return false
}

// isForCluster reports whether an error from an edge means that the query should be retried on the cluster.
// This includes cursor errors, because an edge cannot read cluster cursors. It also includes token errors,
// because an edge that has not noticed a restore rejects valid tokens.
func isForCluster(reason apierr.Reason) bool {
	switch reason {
	case apierr.NotServedByEdge, apierr.InvalidCursor, apierr.ClusterMismatch, apierr.ClusterRestored, apierr.ConsistencyTokenInFuture, apierr.TenantMismatch:
		return true
	}
	return false
}

// stayWith is called once s has sent part of a list. If s is the edge, the rest of the list must also come
// from the edge. Otherwise it must come from the cluster.
func (c *Call) stayWith(s *Server) {
	if s.IsEdge() {
		c.edge.isOnly = true
	} else {
		c.policy.Edge = nil
	}
}
