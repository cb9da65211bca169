package transport

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/cluster/internal/wait"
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
	// probe is Options.Probe. If it is nil, only silence makes a leader count as lost.
	probe func(ctx context.Context, addr string) error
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

// IsLost reports whether this node has found the leader of term to be lost.
func (t *Transport) IsLost(term uint64) bool { return t.failover.lostTerm.Load() == term }

// MonitorLeader runs until the node stops and replaces leaders that are lost.
func (t *Transport) MonitorLeader() {
	ctx := t.ctx
	for pause := probeAfter; wait.Sleep(ctx, pause); {
		term := t.raft.CurrentTerm()
		// The leader has sent this address itself, so it is current even if the leader has moved.
		addr, id := t.raft.LeaderWithID()
		contact := t.raft.LastContact()
		pause = probeAfter - time.Since(contact)
		// The leader has not been silent for long enough.
		if pause > 0 {
			continue
		}
		pause = probeAfter
		if id == "" || !t.mayCampaign(term) {
			continue
		}
		pause = t.pollInterval()
		why := t.whyLost(ctx, string(addr), contact)
		if why != "" && t.raft.LastContact().Equal(contact) && !t.inbox.isBacklogged.Load() {
			t.log.Warn("the leader is lost; asking the other voters for an election", "leader", id, "why", why)
			t.replaceLeader(ctx, term)
		}
	}
}

func (t *Transport) pollInterval() time.Duration { return t.conf.ElectionTimeout / pollsPerTimeout }

// raftHasLeader reports whether Raft follows a leader. Elections must not depend on Transport.Leader,
// because an announced leader may have been lost since its last heartbeat.
func (t *Transport) raftHasLeader() bool {
	_, id := t.raft.LeaderWithID()
	return id != ""
}

// mayCampaign reports whether this node may start an election. It must be a healthy voter that is
// allowed to vote, and still a follower in term.
func (t *Transport) mayCampaign(term uint64) bool {
	return t.raft.State() == raft.Follower && t.raft.CurrentTerm() == term && t.node.Err() == nil &&
		t.VoteStatus() == MayVote && slices.ContainsFunc(t.Voters(), func(m raft.Server) bool { return m.ID == t.conf.LocalID })
}

// whyLost decides whether the leader at addr, which has been silent since contact, is lost. It
// returns the reason for the log if so, and "" otherwise.
func (t *Transport) whyLost(ctx context.Context, addr string, contact time.Time) string {
	remaining := t.conf.HeartbeatTimeout - time.Since(contact)
	if remaining <= 0 {
		return "it has been silent for " + t.conf.HeartbeatTimeout.String()
	}
	ctx, cancel := context.WithTimeout(ctx, min(remaining, t.conf.HeartbeatTimeout/4))
	defer cancel()
	if t.failover.probe != nil && errors.Is(t.failover.probe(ctx, addr), syscall.ECONNREFUSED) {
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
func (t *Transport) replaceLeader(ctx context.Context, term uint64) {
	t.failover.lostTerm.Store(term)
	// Make Raft forget the leader, so that this node grants the pre-votes of others.
	t.ForgetLeader(term)
	if !t.node.MayCampaign() {
		return
	}
	last, err := t.disk.LastEntry()
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	hasMajority := t.requestPreVotes(ctx, term+1, last)
	// All followers get here at about the same time. If two of them campaigned,
	// they could split the votes. So a winner waits for one more interval, in
	// which the request of a better candidate arrives.
	wonBefore := false
	for wait.Sleep(ctx, t.pollInterval()) {
		if t.raftHasLeader() || !t.mayCampaign(term) {
			return
		}
		wins := hasMajority() && !t.hasRival(term+1)
		if wonBefore && wins {
			t.Campaign()
			return
		}
		wonBefore = wins
	}
}

// requestPreVotes keeps asking each voter for a pre-vote in term, in the background, until ctx ends.
// The returned function reports whether a majority has granted it in their latest answers.
func (t *Transport) requestPreVotes(ctx context.Context, term uint64, last disk.Position) (hasMajority func() bool) {
	self := t.conf.LocalID
	request := &raft.RequestPreVoteRequest{
		RPCHeader: t.header(),
		Term:      term, LastLogIndex: last.Index, LastLogTerm: last.Term,
	}
	voters := t.Voters()
	granted := make([]atomic.Bool, len(voters))
	for i, m := range voters {
		if m.ID == self {
			granted[i].Store(true)
			continue
		}
		go func() { // ends with ctx and the transport's own timeout
			for again := true; again; again = wait.Sleep(ctx, t.pollInterval()) {
				var resp raft.RequestPreVoteResponse
				err := t.RequestPreVote(m.ID, m.Address, request, &resp)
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
func (t *Transport) noteRival(rpc raft.RPC) {
	switch r := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		t.failover.rival.Store(&rival{r.Term, time.Now()})
	case *raft.RequestPreVoteRequest:
		if t.raftHasLeader() {
			// Raft will refuse the pre-vote because there is a leader. The candidate may not ask again
			// soon, so this node must not wait for it.
			return
		}
		last, err := t.disk.LastEntry()
		if err != nil {
			return
		}
		logOrder := disk.Position{Term: r.LastLogTerm, Index: r.LastLogIndex}.Compare(last)
		if logOrder > 0 || logOrder == 0 && raft.ServerID(r.ID) < t.conf.LocalID {
			t.failover.rival.Store(&rival{r.Term, time.Now()})
		}
	}
}

// hasRival reports whether another candidate may be about to win term. A rival counts for half an
// election timeout after its request, because it needs time to sync its term and its vote.
func (t *Transport) hasRival(term uint64) bool {
	r := t.failover.rival.Load()
	return r != nil && r.term >= term && time.Since(r.arrivedAt) < t.raft.ReloadableConfig().ElectionTimeout/2
}
