package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/work"
)

// signal notifies goroutines that wait for a change.
type signal struct {
	mu   sync.Mutex
	next chan struct{} // guarded by mu; closed at the next change
}

// changed returns a channel that is closed at the next change.
func (w *signal) changed() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.next == nil {
		w.next = make(chan struct{})
	}
	return w.next
}

// notify closes the channel that changed has returned so far.
func (w *signal) notify() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.next != nil {
		close(w.next)
		w.next = nil
	}
}

// watchLeader runs until the node stops. It notifies leaderChange whenever Raft learns of a new
// leader or loses one.
func (n *Node) watchLeader() {
	// Raft drops observations when the channel is full. That is harmless, because the queued ones
	// cause the same notification.
	news := make(chan raft.Observation, 16)
	o := raft.NewObserver(news, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	n.raft.RegisterObserver(o)
	defer n.raft.DeregisterObserver(o)
	for {
		select {
		case <-news:
			n.leaderChange.notify()
		case <-n.stop:
			return
		}
	}
}

// leader returns the ID and node port of the leader, or empty strings if this node knows of none.
func (n *Node) leader() (id, addr string) {
	if announced, ok := n.announcedLeader(); ok {
		return announced.id, announced.addr
	}
	a, i := n.raft.LeaderWithID()
	return string(i), string(a)
}

// HasLeader reports whether this node leads, or knows of a node that does.
func (n *Node) HasLeader() bool {
	id, _ := n.leader()
	return id != ""
}

// hasPeers reports whether this node can forward requests to other members.
func (n *Node) hasPeers() bool { return n.cfg.Peers != nil }

// leaderSearch holds the deadline and the backoff of a request that is retried until it reaches a
// leader. The zero value is valid: its deadline is then set after the first failed attempt.
type leaderSearch struct {
	deadline time.Time
	backoff  time.Duration
}

const (
	// minBackoff and maxBackoff bound the pause between two attempts, which doubles each time.
	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
	// searchTimeouts is how many election timeouts a request waits for a
	// leader. An election takes at most two, unless votes are split.
	searchTimeouts = 5
)

// searchLeader returns a leaderSearch whose deadline counts from now. It thus includes the first
// attempt, which can take long if the leader is unreachable.
func (n *Node) searchLeader() leaderSearch {
	return leaderSearch{deadline: time.Now().Add(searchTimeouts * n.cfg.ElectionTimeout), backoff: minBackoff}
}

// retry waits for the backoff of s or for a change of leader, and reports whether the caller should
// try again. It returns false if ctx has ended, the deadline of s has passed or the node stops. The
// caller must get changed from leaderChange before its attempt, so that it misses no change.
func (n *Node) retry(ctx context.Context, s *leaderSearch, changed <-chan struct{}) bool {
	defer work.Suspend(ctx).Resume(ctx)
	if s.deadline.IsZero() {
		*s = n.searchLeader()
	}
	now := time.Now()
	if !n.hasPeers() || !now.Before(s.deadline) || ctx.Err() != nil {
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
	case <-n.stop:
		return false
	case <-n.failed:
		return false
	}
	return true
}
