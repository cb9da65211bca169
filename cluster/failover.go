package cluster

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// Raft notices a lost leader after one to three heartbeat timeouts, and shorter
// timeouts would replace leaders that are only busy. So followers start the
// election themselves: at once if the leader's port refuses connections,
// otherwise after exactly one timeout. The kernel of a busy or suspended leader
// still accepts connections.
//
// This only decides when an election starts, so it cannot affect safety. If it
// does not lead to a new leader, Raft's own timers do.

// probeAfter is how long a leader may be silent before followers probe its port. A healthy leader
// sends a message at least every two CommitTimeouts.
const probeAfter = 120 * time.Millisecond

// pollsPerTimeout is the number of probes or pre-votes in an election timeout.
const pollsPerTimeout = 50

// failover is the state of a node's attempts to replace a leader.
type failover struct {
	// lostTerm is the last term whose leader this node has considered lost.
	lostTerm atomic.Uint64
	// rival is the latest request from a better candidate, or nil if there has been none.
	rival atomic.Pointer[rival]
}

// rival records that a better candidate than this node has asked for its vote or pre-vote.
type rival struct {
	term      uint64    // the term that the candidate wants to win
	arrivedAt time.Time // when the request arrived
}

// monitorLeader runs until the node stops and replaces leaders that are lost.
func (n *Node) monitorLeader() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	for wait := probeAfter; sleep(ctx, wait); {
		term := n.raft.CurrentTerm()
		// The leader has sent this address itself, so it is current even if the leader has moved.
		addr, id := n.raft.LeaderWithID()
		contact := n.raft.LastContact()
		wait = probeAfter - time.Since(contact)
		// The leader has not been silent for long enough.
		if wait > 0 {
			continue
		}
		wait = probeAfter
		if id == "" || !n.mayCampaign(term) {
			continue
		}
		wait = n.pollInterval()
		why := n.whyLost(ctx, string(addr), contact)
		if why != "" && n.raft.LastContact().Equal(contact) && !n.transport.isBacklogged.Load() {
			n.log.Warn("the leader is lost; asking the other voters for an election", "leader", id, "why", why)
			n.replaceLeader(ctx, term)
		}
	}
}

func (n *Node) pollInterval() time.Duration { return n.cfg.ElectionTimeout / pollsPerTimeout }

// raftHasLeader reports whether Raft follows a leader. Elections must not depend on Node.leader,
// because an announced leader may have been lost since its last heartbeat.
func (n *Node) raftHasLeader() bool {
	_, id := n.raft.LeaderWithID()
	return id != ""
}

// mayCampaign reports whether this node may start an election. It must be a healthy voter that is
// allowed to vote, and still a follower in term.
func (n *Node) mayCampaign(term uint64) bool {
	return n.raft.State() == raft.Follower && n.raft.CurrentTerm() == term && n.Err() == nil &&
		voteStatus(n.voteStatus.Load()) == mayVote && slices.Contains(n.voters(), raft.ServerID(n.cfg.NodeID))
}

// whyLost decides whether the leader at addr, which has been silent since contact, is lost. It
// returns the reason for the log if so, and "" otherwise.
func (n *Node) whyLost(ctx context.Context, addr string, contact time.Time) string {
	remaining := n.cfg.HeartbeatTimeout - time.Since(contact)
	if remaining <= 0 {
		return "it has been silent for " + n.cfg.HeartbeatTimeout.String()
	}
	ctx, cancel := context.WithTimeout(ctx, min(remaining, n.cfg.HeartbeatTimeout/4))
	defer cancel()
	if n.cfg.Probe != nil && errors.Is(n.cfg.Probe(ctx, addr), syscall.ECONNREFUSED) {
		return "its port refuses connections"
	}
	return ""
}

// probeTCP connects to addr and disconnects. It does not start TLS, which a
// busy process would not answer.
func probeTCP(ctx context.Context, addr string) error {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	return conn.Close()
}

// replaceLeader starts an election once a majority grants a pre-vote, which
// voters do only if they have lost the leader, too. It returns early if there is
// a leader again, or when Raft's timer starts an election.
func (n *Node) replaceLeader(ctx context.Context, term uint64) {
	n.failover.lostTerm.Store(term)
	// Make Raft forget the leader, so that this node grants the pre-votes of others.
	n.transport.sendHeartbeat(term)
	if !n.isEligible() {
		return
	}
	last, err := n.lastEntry()
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	hasMajority := n.requestPreVotes(ctx, term+1, last)
	// All followers get here at about the same time. If two of them campaigned,
	// they could split the votes. So a winner waits for one more interval, in
	// which the request of a better candidate arrives.
	wonBefore := false
	for sleep(ctx, n.pollInterval()) {
		if n.raftHasLeader() || !n.mayCampaign(term) {
			return
		}
		wins := hasMajority() && !n.hasRival(term+1)
		if wonBefore && wins {
			n.transport.campaign()
			return
		}
		wonBefore = wins
	}
}

// requestPreVotes keeps asking each voter for a pre-vote in term, in the background, until ctx ends.
// The returned function reports whether a majority has granted it in their latest answers.
func (n *Node) requestPreVotes(ctx context.Context, term uint64, last LogPosition) (hasMajority func() bool) {
	self := raft.ServerID(n.cfg.NodeID)
	request := &raft.RequestPreVoteRequest{
		RPCHeader: n.rpcHeader(),
		Term:      term, LastLogIndex: last.Index, LastLogTerm: last.Term,
	}
	voters := slices.DeleteFunc(slices.Clone(n.members()), func(m raft.Server) bool { return m.Suffrage != raft.Voter })
	granted := make([]atomic.Bool, len(voters))
	for i, m := range voters {
		if m.ID == self {
			granted[i].Store(true)
			continue
		}
		go func() { // ends with ctx and the transport's own timeout
			for again := true; again; again = sleep(ctx, n.pollInterval()) {
				var resp raft.RequestPreVoteResponse
				err := n.transport.RequestPreVote(m.ID, m.Address, request, &resp)
				granted[i].Store(err == nil && resp.Granted)
			}
		}()
	}
	return func() bool {
		count := 0
		for i := range granted {
			if granted[i].Load() {
				count++
			}
		}
		return count > len(voters)/2
	}
}

// noteRival records rpc if it comes from a candidate that this node should not compete with. That is
// a candidate that has already begun its election, or has a newer log, or has the same log and a
// lower ID.
func (n *Node) noteRival(rpc raft.RPC) {
	switch r := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		n.failover.rival.Store(&rival{r.Term, time.Now()})
	case *raft.RequestPreVoteRequest:
		if n.raftHasLeader() {
			// Raft will refuse the pre-vote because there is a leader. The candidate may not ask again
			// soon, so this node must not wait for it.
			return
		}
		last, err := n.lastEntry()
		if err != nil {
			return
		}
		logOrder := cmp.Or(cmp.Compare(r.LastLogTerm, last.Term), cmp.Compare(r.LastLogIndex, last.Index))
		if logOrder > 0 || logOrder == 0 && string(r.ID) < n.cfg.NodeID {
			n.failover.rival.Store(&rival{r.Term, time.Now()})
		}
	}
}

// hasRival reports whether another candidate may be about to win term. A rival counts for half an
// election timeout after its request, because it needs time to sync its term and its vote.
func (n *Node) hasRival(term uint64) bool {
	r := n.failover.rival.Load()
	return r != nil && r.term >= term && time.Since(r.arrivedAt) < n.cfg.ElectionTimeout/2
}

// LogPosition identifies a log entry.
type LogPosition struct{ Term, Index uint64 }

// isBefore reports whether a log that ends at p is less up to date than one that ends at other.
func (p LogPosition) isBefore(other LogPosition) bool {
	return cmp.Or(cmp.Compare(p.Term, other.Term), cmp.Compare(p.Index, other.Index)) < 0
}

// lastEntry returns the position of the last entry in the log or, if the log
// is empty, in the snapshot.
func (n *Node) lastEntry() (LogPosition, error) {
	var e raft.Log
	if n.logs.GetLog(n.raft.LastIndex(), &e) == nil {
		return LogPosition{e.Term, e.Index}, nil
	}
	meta, err := n.disk.snaps.newestMeta()
	return LogPosition{meta.Term, meta.Index}, err
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
