package transport

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
)

// A VoteStatus describes whether a node may take part in Raft.
type VoteStatus int32

const (
	// MayVote means that the node takes part in Raft normally.
	MayVote VoteStatus = iota
	// Unverified means that the node does not vote yet, because it has not checked with the other members
	// that its data directory is still valid.
	Unverified
	// Superseded means that the cluster was recovered without this node, which takes no part in Raft.
	Superseded
)

const (
	// never is a timeout so long that it effectively disables Raft's election timers.
	never = 100 * 365 * 24 * time.Hour
	// writesPerElection is how many synced writes must fit into an election timeout. The candidate makes up
	// to three writes, to store its term and its vote. The voters then do the same. The remaining two writes
	// are a safety margin.
	writesPerElection = 8
)

// elections is the state that decides whether and when Raft starts an election.
type elections struct {
	// status holds a VoteStatus.
	status atomic.Int32
	// mu serializes the changes of Raft's timeouts.
	mu sync.Mutex
	// writeLatency is the last value that was passed to SetWriteLatency. Guarded by mu.
	writeLatency time.Duration
}

// VoteStatus returns whether this node may take part in Raft.
func (t *Transport) VoteStatus() VoteStatus { return VoteStatus(t.elections.status.Load()) }

// MayConfirm reports whether this node may help to confirm a leader for a read. Only nodes that may vote
// qualify. Any other node may be running on a copied or replaced disk, and so may report an outdated term.
func (t *Transport) MayConfirm() bool {
	stage := t.Stage()
	return stage != member.Fresh && stage != member.Joining && t.node.Err() == nil && t.VoteStatus() == MayVote
}

// Stage returns how far this node has progressed in joining a cluster.
func (t *Transport) Stage() member.Stage { return t.disk.Identity.Get().Stage(t.raft.LastIndex() > 0) }

// AllowVotes changes the node's status from Unverified to MayVote, and starts Raft's election timers.
func (t *Transport) AllowVotes() error {
	t.elections.status.Store(int32(MayVote))
	if voters := t.Voters(); (len(voters) != 1 || voters[0].ID != t.conf.LocalID) && t.raft.LastContact().IsZero() {
		// Restart the election timer. Otherwise this node would start an election at once, while
		// others may still be starting.
		t.ForgetLeader(t.raft.CurrentTerm())
	}
	return t.updateTimeouts()
}

// Abstain sets the node's status to Superseded. Raft becomes a follower that has no leader and never starts
// an election. To clients, the node looks as if it had lost its quorum.
func (t *Transport) Abstain() error {
	t.elections.status.Store(int32(Superseded))
	if err := t.updateTimeouts(); err != nil {
		return err
	}
	if leader, _ := t.Leader(); leader != "" || t.raft.State() != raft.Follower || t.raft.LastContact().IsZero() {
		t.ForgetLeader(t.raft.CurrentTerm() + 1)
	}
	return nil
}

// SetWriteLatency adapts the election timeout to the write latency of the disks that an election depends on.
// Slow disks need a longer timeout, or no election could complete.
func (t *Transport) SetWriteLatency(latency time.Duration) error {
	t.elections.mu.Lock()
	t.elections.writeLatency = latency
	t.elections.mu.Unlock()
	return t.updateTimeouts()
}

// updateTimeouts recomputes Raft's timeouts from the vote status and the write latency.
func (t *Transport) updateTimeouts() error {
	t.elections.mu.Lock()
	defer t.elections.mu.Unlock()
	c := t.raft.ReloadableConfig()
	c.HeartbeatTimeout = t.conf.HeartbeatTimeout
	c.ElectionTimeout = max(t.conf.ElectionTimeout, writesPerElection*t.elections.writeLatency)
	if t.VoteStatus() != MayVote {
		c.HeartbeatTimeout, c.ElectionTimeout = never, never
	}
	return t.raft.ReloadConfig(c)
}

// RequestPreVote implements raft.WithPreVote. Raft cannot start an election without pre-votes, so
// RequestPreVote withholds the request when this node should not run:
//   - The node is unhealthy.
//   - A rival candidate is campaigning. On a slow disk, the rival may need more than an election timeout to
//     store its own vote, and a second candidate could split the vote.
func (t *Transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	<-t.started
	if !t.node.MayCampaign() || t.hasRival(args.Term) {
		return ErrIneligible
	}
	p, ok := t.Transport.(raft.WithPreVote)
	if !ok {
		return errors.New("the transport does not support pre-votes")
	}
	if err := retryOnStaleConn(func() error { return p.RequestPreVote(id, t.Addresses.Current(id, target), args, resp) }); err != nil {
		return err
	}
	return checkSender(id, resp.RPCHeader)
}

// RequestVote sends a vote request to the member's current address.
func (t *Transport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := retryOnStaleConn(func() error { return t.Transport.RequestVote(id, t.Addresses.Current(id, target), args, resp) }); err != nil {
		return err
	}
	return checkSender(id, resp.RPCHeader)
}

// retryOnStaleConn runs call, and retries it after a broken connection, at most once per connection in Raft's
// pool.
//
// When a member restarts, the pooled connections to it break without notice. A vote request lost on such a
// connection could leave the cluster without a leader for another election timeout.
func retryOnStaleConn(call func() error) error {
	err := call()
	for range poolSize {
		if !isBroken(err) {
			break
		}
		err = call()
	}
	return err
}

// isBroken reports whether err comes from an established connection that the other side has closed
// or reset. Timeouts and failures to connect do not count.
func isBroken(err error) bool {
	if d, ok := err.(interface{ Cause() error }); ok { // Raft could not decode the response
		err = d.Cause()
	}
	var failed *net.OpError
	return errors.Is(err, io.EOF) || (errors.As(err, &failed) && failed.Op != "dial" && !errors.Is(err, os.ErrDeadlineExceeded))
}

// Campaign makes Raft start an election at once, as after a leadership
// transfer. This is always safe, but there is no pre-vote, and voters agree even
// if they have a leader.
func (t *Transport) Campaign() {
	response := make(chan raft.RPCResponse, 1)
	t.send(raft.RPC{
		Command:  &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}},
		RespChan: response,
	})
}

// ForgetLeader makes the local Raft instance forget its leader, by passing it a synthetic heartbeat that
// names no leader. Unless Raft is already in a later term, it becomes a follower and restarts its election
// timer. The returned channel receives a value once Raft has handled the heartbeat.
func (t *Transport) ForgetLeader(term uint64) <-chan raft.RPCResponse {
	response := make(chan raft.RPCResponse, 1)
	t.send(raft.RPC{
		Command:  &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term},
		RespChan: response,
	})
	return response
}
