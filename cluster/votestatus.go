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

// voteStatus says whether a node may take part in Raft. The cluster may have
// been recovered from a lost quorum without this node, whose vote could then
// help to form a second cluster. So a node with a log asks the other members
// before it votes for the first time, and then every few seconds. Only answers
// to its own requests count, so that no other node can stop it.
type voteStatus int32

const (
	mayVote    voteStatus = iota
	unverified            // has not asked the other members yet and does not vote
	superseded            // the cluster was recovered without this node, which takes no part in Raft
)

const (
	infoTimeout = 2 * time.Second // for the answers of other nodes
	never       = 100 * 365 * 24 * time.Hour
	// recoveredTimeouts is how many election timeouts a recovered node waits to
	// see whether the old members can elect a leader.
	recoveredTimeouts = 10
)

var (
	errUnverified = errors.New("this node is still waiting for the other members before it votes")
	errSuperseded = errors.New("the cluster was recovered without this node")
)

// watchVoteStatus runs until the node stops.
func (n *Node) watchVoteStatus() {
	began := time.Now()
	checked := len(n.cfg.Join) == 0 // whether the addresses to join are known to lead to this node's cluster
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
// for their NodeInfo.
func (n *Node) askMembers() (joined, members []NodeInfo) {
	ctx, cancel := context.WithTimeout(context.Background(), infoTimeout)
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	var wg sync.WaitGroup
	wg.Go(func() { joined, _ = n.askNodes(ctx, n.cfg.Join, nil) })
	wg.Go(func() { members, _ = n.askNodes(ctx, nil, n.memberAddrs()) })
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
func (n *Node) checkJoined(joined []NodeInfo) (done bool, err error) {
	id := n.disk.identity.get()
	own := id.cluster()
	if stage := n.stage(); stage == Fresh || stage == Promised || own == "" {
		return false, nil
	}
	for _, s := range joined {
		switch {
		case s.Stage != InCluster || s.ClusterID == "":
		case s.ClusterID == own:
			done = true
		default:
			return false, fmt.Errorf("%w: node %s belongs to cluster %s, but the --join addresses to cluster %s (node %s at %s); "+
				"use the addresses of its own cluster, or move its data directory aside to join the other one", ErrOtherCluster, id.NodeID, own, s.ClusterID, s.NodeID, s.Addr)
		}
	}
	return done, nil
}

// updateVoteStatus updates this node's status from what other nodes report, or
// returns why it must not run. asking is how long it has been asking them.
func (n *Node) updateVoteStatus(others []NodeInfo, asking time.Duration) error {
	id := n.disk.identity.get()
	for _, s := range others {
		if s.DiskID == id.DiskID && n.yieldsTo(s) {
			return fmt.Errorf("%w: %w", ErrCopied, copiedDiskError(s))
		}
	}
	others = slices.DeleteFunc(others, func(s NodeInfo) bool { return s.ClusterID == "" || s.ClusterID != id.cluster() })
	n.updateAddresses(others)
	for _, s := range others {
		// A recovered node that still checks whether the recovery was necessary
		// counts only if this node was recovered, too.
		if s.Generation > id.Generation && (!s.Starting || id.Recovery != nil) && n.voteStatus.Swap(int32(superseded)) != int32(superseded) {
			n.log.Error("the cluster was recovered without this node, which no longer belongs to it; to join it, move the data directory aside and start "+
				"this node again with --join; if the recovery was a mistake, stop the recovered node permanently and restart this one",
				"recovered", s.NodeID, "at", s.Addr)
		}
	}
	switch voteStatus(n.voteStatus.Load()) {
	case superseded:
		return n.abstain()
	case unverified:
		if done, err := id.checkRecovery(others, n.addr(), asking, recoveredTimeouts*n.cfg.ElectionTimeout); !done {
			return err
		}
		n.voteStatus.Store(int32(mayVote))
		if !n.isSoleVoter() && n.raft.LastContact().IsZero() {
			n.transport.sendHeartbeat(n.raft.CurrentTerm()) // otherwise this node starts an election at once, while others may still be starting
		}
		return n.setElectionTimeouts(n.cfg.HeartbeatTimeout, n.cfg.ElectionTimeout)
	}
	return nil
}

// yieldsTo reports whether this node must end, given that s uses the same disk.
// The process that is still starting ends or, if both or neither are, the one
// that started later. So exactly one of them ends.
func (n *Node) yieldsTo(s NodeInfo) bool {
	if starting := voteStatus(n.voteStatus.Load()) == unverified; starting != s.Starting {
		return starting
	}
	return s.Process < n.process
}

// checkRecovery returns ErrNotLost if this node was recovered although the old
// members have a leader. done is false while they may still elect one.
func (id *identity) checkRecovery(old []NodeInfo, addr string, asking, timeout time.Duration) (done bool, err error) {
	if id.Recovery == nil || len(old) == 0 {
		return true, nil
	}
	for _, s := range old {
		// Followers still report a lost leader for a while.
		if s.Leader != "" && s.Leader != addr && (s.Leader == s.Addr || asking >= timeout) {
			return false, fmt.Errorf("%w: they have a leader at %s; restore the copy of the data directory from before the recovery, "+
				"or move the data directory aside, run \"pemba cluster remove %s\" and let this node join again", ErrNotLost, s.Leader, id.NodeID)
		}
	}
	return asking >= timeout, nil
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
