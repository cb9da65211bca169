package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// voteStatus says whether a node may take part in Raft.
//
// While a node was down, the cluster may have been recovered from a lost quorum without it. The
// node's vote could then help the old members to form a second cluster. So a node that starts with
// a log asks the other members before it votes, and keeps asking every few seconds. It trusts only
// answers to its own requests, so that an unsolicited message cannot stop it.
type voteStatus int32

const (
	// mayVote means that the node takes part in Raft normally.
	mayVote voteStatus = iota
	// unverified means that the node has not asked the other members yet, and does not vote.
	unverified
	// superseded means that the cluster was recovered without this node, which takes no part in Raft.
	superseded
)

const (
	// infoTimeout is how long askMembers waits for answers.
	infoTimeout = 2 * time.Second
	// never is a timeout that turns Raft's election timers off.
	never = 100 * 365 * 24 * time.Hour
	// recoveredTimeouts is how many election timeouts a recovered node waits to
	// see whether the old members can elect a leader.
	recoveredTimeouts = 10
)

var (
	errUnverified = errors.New("this node is still waiting for the other members before it votes")
	errSuperseded = errors.New("the cluster was recovered without this node")
)

// watchVoteStatus runs until the node stops. It regularly asks the other nodes about themselves,
// updates this node's voteStatus, and fails the node if their answers show that it must not run.
func (n *Node) watchVoteStatus() {
	began := time.Now()
	// checked says that the addresses in Config.Join are known to lead to this node's cluster.
	checked := len(n.cfg.Join) == 0
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-n.failed:
			return
		case <-n.stop:
			return
		}
		joined, members := n.askMembers()
		var err error
		if !checked {
			checked, err = n.checkJoined(joined)
		}
		if err == nil {
			err = n.updateVoteStatus(append(joined, members...), time.Since(began))
		}
		if err != nil {
			n.fail(err)
			return
		}
		timer.Reset(n.joinDelay(n.LastContact() < leaderLostAfter))
	}
}

// askMembers asks the nodes at the addresses to join, and the other members,
// for their NodeInfo. It also looks for foreign nodes.
func (n *Node) askMembers() (joined, members []NodeInfo) {
	ctx, cancel := context.WithTimeout(context.Background(), infoTimeout)
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	var wg sync.WaitGroup
	wg.Go(func() { joined, _ = n.askNodes(ctx, n.cfg.Join, nil) })
	wg.Go(func() { members, _ = n.askNodes(ctx, nil, n.memberAddrs()) })
	wg.Go(func() { n.updateForeignAlarm(ctx) })
	wg.Wait()
	return joined, members
}

// memberAddrs lists the node ports of the other members, including those from
// before a recovery.
func (n *Node) memberAddrs() []string {
	var addrs []string
	for _, m := range n.members() {
		addrs = append(addrs, string(m.Address))
	}
	if r := n.disk.identity.get().Recovery; r != nil {
		addrs = append(addrs, r.Addrs...)
	}
	return slices.DeleteFunc(addrs, func(a string) bool { return a == n.addr() })
}

// checkJoined returns ErrOtherCluster if the addresses to join lead to another
// cluster than this member's: the operator probably expected an empty data
// directory. done reports that they lead to this node's cluster.
//
// A foreign node that has only taken over an address must not keep a member from starting. So it is
// ignored if it has a member's address, or if another address leads to this node's cluster.
func (n *Node) checkJoined(joined []NodeInfo) (done bool, err error) {
	id := n.disk.identity.get()
	cluster := id.cluster()
	if stage := n.stage(); stage == Fresh || stage == Promised || cluster == "" {
		return false, nil
	}
	if slices.ContainsFunc(joined, func(s NodeInfo) bool { return s.Stage == InCluster && s.ClusterID == cluster }) {
		return true, nil
	}
	for _, s := range joined {
		if s.Stage == InCluster && s.ClusterID != "" && !slices.Contains(n.memberAddrs(), s.Addr) {
			return false, fmt.Errorf("%w: node %s belongs to cluster %s, but the --join addresses to cluster %s (node %s at %s); "+
				"use the addresses of its own cluster, or move its data directory aside to join the other one",
				ErrOtherCluster, id.NodeID, cluster, s.ClusterID, s.NodeID, s.Addr)
		}
	}
	return false, nil
}

// updateVoteStatus updates this node's voteStatus from the reports of other nodes. It returns an
// error if the node must stop. elapsed is the time since the node began to ask them.
func (n *Node) updateVoteStatus(others []NodeInfo, elapsed time.Duration) error {
	id := n.disk.identity.get()
	for _, s := range others {
		if s.DiskID == id.DiskID && n.yieldsTo(s) {
			return fmt.Errorf("%w: %w", ErrCopied, copiedDiskError(s))
		}
	}
	others = slices.DeleteFunc(others, func(s NodeInfo) bool { return s.ClusterID == "" || s.ClusterID != id.cluster() })
	n.updateAddresses(others)
	for _, s := range others {
		// A higher generation means that s was recovered without this node. While s is still starting,
		// it may yet find its recovery unnecessary and stop. So it supersedes this node only once it
		// has started, or if this node was recovered, too.
		supersedes := s.Generation > id.Generation && (!s.Starting || id.Recovery != nil)
		if supersedes && n.voteStatus.Swap(int32(superseded)) != int32(superseded) {
			n.log.Error("the cluster was recovered without this node, which no longer belongs to it; to join it, move the data directory aside and start "+
				"this node again with --join; if the recovery was a mistake, stop the recovered node permanently and restart this one",
				"recovered", s.NodeID, "at", s.Addr)
		}
	}
	switch voteStatus(n.voteStatus.Load()) {
	case superseded:
		return n.abstain()
	case unverified:
		if done, err := id.checkRecovery(others, n.addr(), elapsed, recoveredTimeouts*n.cfg.ElectionTimeout); !done {
			return err
		}
		n.voteStatus.Store(int32(mayVote))
		if !n.isSoleVoter() && n.raft.LastContact().IsZero() {
			// Restart the election timer. Otherwise this node would start an election at once, while
			// others may still be starting.
			n.transport.sendHeartbeat(n.raft.CurrentTerm())
		}
		return n.setElectionTimeouts(n.cfg.HeartbeatTimeout, n.cfg.ElectionTimeout)
	}
	return nil
}

// yieldsTo reports whether this node must stop because the process s uses the same disk ID. If only
// one of the two is still starting, that one stops. Otherwise the one that started later stops.
func (n *Node) yieldsTo(s NodeInfo) bool {
	if starting := voteStatus(n.voteStatus.Load()) == unverified; starting != s.Starting {
		return starting
	}
	return s.Process < n.process
}

// checkRecovery checks that the recovery of this node, if any, was necessary. It returns ErrNotLost
// if the old members have a leader. If any of them answers, done stays false until elapsed reaches
// timeout, because they may still elect one. addr is this node's own address.
func (id *identity) checkRecovery(old []NodeInfo, addr string, elapsed, timeout time.Duration) (done bool, err error) {
	if id.Recovery == nil || len(old) == 0 {
		return true, nil
	}
	for _, s := range old {
		// Followers keep reporting a lost leader for a while. So before the timeout, only a node that
		// reports itself as the leader counts.
		if s.Leader != "" && s.Leader != addr && (s.Leader == s.Addr || elapsed >= timeout) {
			return false, fmt.Errorf("%w: they have a leader at %s; restore the copy of the data directory from before the recovery, "+
				"or move the data directory aside, run \"pemba cluster remove %s\" and let this node join again", ErrNotLost, s.Leader, id.NodeID)
		}
	}
	return elapsed >= timeout, nil
}

// abstain makes Raft a follower without a leader that never starts an election,
// as on a node that has lost the majority.
func (n *Node) abstain() error {
	if err := n.setElectionTimeouts(never, never); err != nil {
		return err
	}
	if leader, _ := n.leader(); leader != "" || n.raft.State() != raft.Follower || n.raft.LastContact().IsZero() {
		n.transport.sendHeartbeat(n.raft.CurrentTerm() + 1)
	}
	return nil
}

// setElectionTimeouts sets Raft's heartbeat and election timeouts.
func (n *Node) setElectionTimeouts(heartbeat, election time.Duration) error {
	return n.reloadRaftConfig(n.raft, func(c *raft.ReloadableConfig) { c.HeartbeatTimeout, c.ElectionTimeout = heartbeat, election })
}
