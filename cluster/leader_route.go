package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/work"
)

// HasLeader reports whether this node leads, or knows of a node that does.
func (c *core) HasLeader() bool {
	id, _ := c.transport.Leader()
	return id != ""
}

// leaderSearch holds the deadline and the backoff of a request that is retried until it reaches a
// leader. The zero value is valid: its deadline is then set after the first failed attempt.
type leaderSearch struct {
	deadline time.Time
	backoff  time.Duration
}

const (
	// minBackoff and maxBackoff bound the delay between two attempts, which doubles each time.
	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
	// searchTimeouts is how many election timeouts a request waits for a
	// leader. An election takes at most two, unless votes are split.
	searchTimeouts = 5
)

// searchLeader returns a leaderSearch whose timeout starts now, instead of after the first attempt. That
// attempt can be slow if the leader is unreachable.
func (c *core) searchLeader() leaderSearch {
	return leaderSearch{deadline: time.Now().Add(searchTimeouts * c.cfg.ElectionTimeout), backoff: minBackoff}
}

// retry waits until the backoff has passed or the leader changes, and reports whether the caller should try
// again. It returns false if ctx is done, the search has timed out or the node stops.
//
// To avoid missing a leader change, the caller must obtain the channel from LeaderChange before each attempt.
func (c *core) retry(ctx context.Context, s *leaderSearch, changed <-chan struct{}) bool {
	defer work.Suspend(ctx).Resume(ctx)

	if s.deadline.IsZero() {
		*s = c.searchLeader()
	}
	now := time.Now()
	if !c.hasPeers() || !now.Before(s.deadline) || ctx.Err() != nil {
		return false
	}

	timer := time.NewTimer(min(s.backoff, s.deadline.Sub(now)))
	defer timer.Stop()
	s.backoff = min(2*s.backoff, maxBackoff)

	select {
	case <-changed:
		s.backoff = minBackoff // a new leader is ready a moment after it becomes known
	case <-timer.C:
	case <-ctx.Done():
		return false
	case <-c.ctx.Done():
		return false
	case <-c.failed:
		return false
	}
	return true
}

// A route identifies where to send requests for the leader: either this node or another member. The zero
// value means that no leader is known.
type route struct {
	local    bool
	id, addr string // the leader's ID and node port, if it is another member
	term     uint64
}

// route returns the route to the current leader, as far as this node knows.
func (c *core) route() route {
	if c.IsLeader() {
		return route{local: true, term: c.raft.CurrentTerm()}
	}
	id, addr := c.transport.Leader()
	if id == "" || id == c.cfg.NodeID || !c.hasPeers() {
		return route{}
	}
	return route{id: id, addr: addr, term: c.raft.CurrentTerm()}
}

// IsLeader reports whether this node believes that it is the leader. Another node may already have replaced
// it.
func (c *core) IsLeader() bool { return c.transport.State() == raft.Leader }
