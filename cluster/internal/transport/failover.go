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
	"github.com/pemba-authz/pemba/internal/wait"
)

// This file speeds up failover. Raft notices a lost leader only after one to three heartbeat timeouts, and
// shorter timeouts would replace leaders that are merely busy. So followers probe the leader's port when a
// connection closes, or when the leader has been silent for a moment. The kernel of a busy or suspended
// leader still accepts connections, so a refused connection means that the process is gone. The followers
// then start an election immediately. Otherwise they start it after exactly one heartbeat timeout.
//
// This code only decides when an election starts, so it cannot affect safety. If it fails to produce a new
// leader, Raft's own timers take over.

// probeAfter is how long a leader may be silent before followers probe its port. A healthy leader
// sends a message at least every two CommitTimeouts.
const probeAfter = 120 * time.Millisecond

// pollsPerTimeout is the minimum number of probes or pre-vote requests per election timeout.
const pollsPerTimeout = 50

// minPoll is the initial delay before a probe or a pre-vote request is retried. Early retries are useful
// because the kernel closes the sockets of a dead leader one by one, so the followers notice the crash at
// slightly different moments.
const minPoll = time.Millisecond

// failover is the state of a node's attempts to replace a leader.
type failover struct {
	// probe is Options.Probe. If it is nil, a lost leader is detected only by timeout.
	probe func(ctx context.Context, addr string) error
	// closed receives a value when another member's connection has closed. Its capacity is 1.
	closed chan struct{}
	// candidacy is this node's latest attempt to replace a leader, or nil if there has been none.
	candidacy atomic.Pointer[candidacy]
	// lostTerm is the most recent term in which this node declared the leader lost.
	lostTerm atomic.Uint64
	// rival is the most recent candidate that this node has yielded to, or nil.
	rival atomic.Pointer[rival]
}

// A candidacy records this node's attempt to become the leader of a term. It is immutable.
type candidacy struct {
	term    uint64
	beganAt time.Time
	// isCampaigning is true once the node has won the pre-votes and started its election.
	isCampaigning bool
}

// A rival is a candidate that outranks this node and has requested its vote or pre-vote.
type rival struct {
	term      uint64    // the term that the candidate wants to win
	arrivedAt time.Time // when the request arrived
}

// IsLost reports whether this node has declared the leader of the given term lost.
func (t *Transport) IsLost(term uint64) bool { return t.failover.lostTerm.Load() == term }

// NoteClosedConnection triggers a check of the leader. It is called when a connection from another member
// closes, because that member may have been the leader.
func (t *Transport) NoteClosedConnection() {
	select {
	case t.failover.closed <- struct{}{}:
	default:
	}
}

// MonitorLeader runs until the node stops and replaces leaders that are lost.
func (t *Transport) MonitorLeader() {
	var closedAt time.Time
	for delay := probeAfter; ; delay = t.checkLeader(closedAt) {
		select {
		case <-time.After(delay):
		case <-t.failover.closed:
			closedAt = time.Now()
		case <-t.ctx.Done():
			return
		}
	}
}

// checkLeader replaces the leader if it is lost. closedAt is when a connection last closed. It returns the time until
// the next check.
func (t *Transport) checkLeader(closedAt time.Time) (delay time.Duration) {
	term := t.raft.CurrentTerm()
	// This address comes from the leader's own messages, so it is current even if the configuration has an
	// old address.
	addr, id := t.raft.LeaderWithID()
	contact := t.raft.LastContact()
	silence := time.Since(contact)
	sinceClose := time.Since(closedAt)

	if silence < probeAfter && sinceClose >= probeAfter {
		return probeAfter - silence
	}
	if id == "" || !t.mayCampaign(term) {
		return probeAfter
	}

	why := t.whyLost(t.ctx, string(addr), contact)
	if why != "" && t.raft.LastContact().Equal(contact) && !t.inbox.isBacklogged.Load() {
		t.log.Warn("the leader is lost; asking the other voters for an election", "leader", id, "why", why)
		t.replaceLeader(t.ctx, id, term)
	}
	return min(max(sinceClose, minPoll), t.pollInterval())
}

func (t *Transport) pollInterval() time.Duration { return t.conf.ElectionTimeout / pollsPerTimeout }

// raftHasLeader reports whether Raft itself knows a leader. Elections must not rely on Transport.Leader,
// which can return a dead leader based on an old heartbeat.
func (t *Transport) raftHasLeader() bool {
	_, id := t.raft.LeaderWithID()
	return id != ""
}

// mayCampaign reports whether this node may start an election. It must be a healthy voter, allowed to vote, and
// still a follower in the given term.
func (t *Transport) mayCampaign(term uint64) bool {
	return t.raft.State() == raft.Follower && t.raft.CurrentTerm() == term && t.node.Err() == nil &&
		t.VoteStatus() == MayVote && slices.ContainsFunc(t.Voters(), func(server raft.Server) bool { return server.ID == t.conf.LocalID })
}

// whyLost checks whether the leader at addr is lost, given the time of its last message. It returns a reason
// for logging, or "" if the leader is not lost.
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

// probeTCP connects to addr and disconnects. It does not start a TLS handshake, because a busy process would
// not respond to it.
func probeTCP(ctx context.Context, addr string) error {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	return conn.Close()
}

// replaceLeader starts an election once a majority grants a pre-vote. Voters grant it only if they have lost
// the leader, too. replaceLeader returns early if there is a leader again, or if Raft's timer starts an
// election.
//
// All followers get here at about the same time, and two candidates could split the vote. So a better
// candidate rejects the pre-vote of a worse candidate (see admitCandidate). A node campaigns immediately only
// if all remaining voters agree. With a bare majority, it waits one more poll interval, so that the request
// of a better candidate can arrive.
func (t *Transport) replaceLeader(ctx context.Context, lost raft.ServerID, term uint64) {
	t.failover.lostTerm.Store(term)
	isCandidate := t.node.MayCampaign()
	if isCandidate {
		t.failover.candidacy.Store(&candidacy{term: term + 1, beganAt: time.Now()})
	}

	// Make Raft forget the leader. Raft rejects other nodes' pre-votes as long as it has one.
	select {
	case <-t.ForgetLeader(term):
	case <-ctx.Done():
		return
	}

	last, err := t.disk.LastEntry()
	if !isCandidate || err != nil {
		return
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	voters := t.Voters()
	responses := t.requestPreVotes(ctx, voters, term+1, last)

	granted := map[raft.ServerID]bool{t.conf.LocalID: true}
	isMissing := func(server raft.Server) bool { return server.ID != lost && !granted[server.ID] }
	var wonAt time.Time
	for !t.raftHasLeader() && t.mayCampaign(term) {
		switch {
		case len(granted) <= len(voters)/2 || t.hasRival(term+1):
			wonAt = time.Time{}
		case !slices.ContainsFunc(voters, isMissing) || (!wonAt.IsZero() && time.Since(wonAt) >= t.pollInterval()):
			t.failover.candidacy.Store(&candidacy{term: term + 1, beganAt: time.Now(), isCampaigning: true})
			t.Campaign()
			return
		case wonAt.IsZero():
			wonAt = time.Now()
		}

		select {
		case a := <-responses:
			if a.isGranted {
				granted[a.voter] = true
			} else {
				delete(granted, a.voter)
			}
		case <-time.After(t.pollInterval()):
		case <-ctx.Done():
			return
		}
	}
}

// A preVote is the result of one request for a pre-vote.
type preVote struct {
	voter     raft.ServerID
	isGranted bool
}

// requestPreVotes keeps asking each other voter for a pre-vote in term, in the background, until ctx ends.
func (t *Transport) requestPreVotes(ctx context.Context, voters []raft.Server, term uint64, last disk.Position) <-chan preVote {
	request := &raft.RequestPreVoteRequest{RPCHeader: t.header(), Term: term, LastLogIndex: last.Index, LastLogTerm: last.Term}
	responses := make(chan preVote)
	for _, m := range voters {
		if m.ID == t.conf.LocalID {
			continue
		}
		go func() { // ends with ctx and the transport's own timeout
			for delay := minPoll; ctx.Err() == nil; delay = min(2*delay, t.pollInterval()) {
				var resp raft.RequestPreVoteResponse
				err := t.RequestPreVote(m.ID, m.Address, request, &resp)
				select {
				case responses <- preVote{m.ID, err == nil && resp.Granted}:
					wait.Sleep(ctx, delay)
				case <-ctx.Done():
				}
			}
		}()
	}
	return responses
}

// errBetterCandidate is the response to a pre-vote request from a candidate that this node outranks.
var errBetterCandidate = errors.New("this node is a better candidate")

// admitCandidate avoids split votes by ranking the sender of a vote or pre-vote request against this node.
// The sender is better if it has already started its election, has a newer log, or has the same log and a
// lower ID. admitCandidate records a better candidate as a rival, to which this node then yields.
//
// While this node is a candidate for the same term, admitCandidate rejects the pre-votes of worse candidates.
// It does so for at most half an election timeout, so a node that cannot win delays the others only briefly.
func (t *Transport) admitCandidate(rpc raft.RPC) error {
	switch r := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		t.failover.rival.Store(&rival{r.Term, time.Now()})
	case *raft.RequestPreVoteRequest:
		last, err := t.disk.LastEntry()
		logOrder := disk.Position{Term: r.LastLogTerm, Index: r.LastLogIndex}.Compare(last)
		isBetter := err == nil && (logOrder > 0 || (logOrder == 0 && raft.ServerID(r.ID) < t.conf.LocalID))

		own := t.failover.candidacy.Load()
		if own != nil && own.term == r.Term && time.Since(own.beganAt) < t.conf.ElectionTimeout/2 && (own.isCampaigning || !isBetter) {
			return errBetterCandidate
		}

		// Yield only if Raft has no leader. Otherwise Raft rejects the pre-vote, and this node would wait for
		// a candidate that may not retry soon.
		if isBetter && !t.raftHasLeader() {
			t.failover.rival.Store(&rival{r.Term, time.Now()})
		}
	}
	return nil
}

// hasRival reports whether another candidate may be about to win the given term. A rival is given half an
// election timeout after its request, so that it can write its term and vote to disk.
func (t *Transport) hasRival(term uint64) bool {
	r := t.failover.rival.Load()
	return r != nil && r.term >= term && time.Since(r.arrivedAt) < t.raft.ReloadableConfig().ElectionTimeout/2
}
