package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/commitlog"
)

// While a node was down, the cluster may have been recovered from a lost quorum without it. The node's vote
// could then help the old members to form a second cluster. So a node that starts with a log polls the other
// members before it votes, and keeps polling every few seconds. It trusts only responses to its own requests,
// so that an unsolicited message cannot stop it.

const (
	// infoTimeout is how long pollMembers waits for responses.
	infoTimeout = 2 * time.Second
	// recoveredTimeouts is how many election timeouts a recovered node waits to
	// see whether the old members can elect a leader.
	recoveredTimeouts = 10
)

// voteCheck is the state that checkVoteStatus keeps between calls.
type voteCheck struct {
	// began is when the node began to poll the other nodes.
	began time.Time
	// isJoinChecked is true once the addresses in Config.Join are known to lead to this node's cluster.
	isJoinChecked bool
}

// checkVoteStatus polls the other nodes, and updates whether this node may vote. It returns an error if their
// responses show that this node must stop.
func (j *joiner) checkVoteStatus(check *voteCheck) error {
	if j.transport.Stage() == Fresh {
		// A fresh node has no data, so it cannot be a copy of another node or predate a recovery.
		return nil
	}
	joined, members := j.pollMembers()
	if !check.isJoinChecked {
		var err error
		if check.isJoinChecked, err = j.checkJoined(joined); err != nil {
			return err
		}
	}
	return j.updateVoteStatus(append(joined, members...), time.Since(check.began))
}

// pollMembers requests a NodeInfo from each address in Config.Join and from each other member. It also
// updates AlarmForeignNode.
func (j *joiner) pollMembers() (joined, members []NodeInfo) {
	ctx, cancel := context.WithTimeout(j.ctx, infoTimeout)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() { joined, _ = j.pollNodes(ctx, j.cfg.Join, nil) })
	wg.Go(func() { members, _ = j.pollNodes(ctx, nil, j.memberAddrs()) })
	wg.Go(func() { j.updateForeignAlarm(ctx) })
	wg.Wait()
	return joined, members
}

// memberAddrs returns the node port addresses of the other members, including members that were lost in a
// recovery.
func (j *joiner) memberAddrs() []string {
	var addrs []string
	for _, m := range j.transport.Members() {
		addrs = append(addrs, string(m.Address))
	}
	if r := j.disk.Identity.Get().Recovery; r != nil {
		addrs = append(addrs, r.Addrs...)
	}
	return slices.DeleteFunc(addrs, func(a string) bool { return a == j.addr() })
}

// checkJoined verifies that the addresses in Config.Join lead to this node's cluster, and reports whether it
// could confirm that. If they lead to a different cluster, it returns ErrOtherCluster. The operator then
// probably expected the data directory to be empty.
//
// A node from another cluster may simply have taken over an address, which must not keep this node from
// starting. It is therefore ignored in two cases:
//   - It has the address of a member.
//   - Another address leads to this node's cluster.
func (j *joiner) checkJoined(joined []NodeInfo) (done bool, err error) {
	id := j.disk.Identity.Get()
	cluster := id.Cluster()
	if stage := j.transport.Stage(); stage == Fresh || stage == Promised || cluster == "" {
		return false, nil
	}
	if slices.ContainsFunc(joined, func(info NodeInfo) bool { return info.Stage == InCluster && info.ClusterID == cluster }) {
		return true, nil
	}
	for _, s := range joined {
		if s.Stage == InCluster && s.ClusterID != "" && !slices.Contains(j.memberAddrs(), s.Addr) {
			return false, fmt.Errorf("%w: node %s belongs to cluster %s, but the --join addresses to cluster %s (node %s at %s); "+
				"use the addresses of its own cluster, or move its data directory aside to join the other one",
				ErrOtherCluster, id.NodeID, cluster, s.ClusterID, s.NodeID, s.Addr)
		}
	}
	return false, nil
}

// updateVoteStatus uses the other nodes' reports to decide whether this node may vote. It returns an error if
// the node must stop. The duration is the time since polling began.
func (j *joiner) updateVoteStatus(others []NodeInfo, elapsed time.Duration) error {
	id := j.disk.Identity.Get()
	for _, s := range others {
		if s.DiskID == id.DiskID && j.yieldsTo(s) {
			return fmt.Errorf("%w: %w", ErrCopied, copiedDiskError(s))
		}
	}

	others = slices.DeleteFunc(others, func(info NodeInfo) bool { return info.ClusterID == "" || info.ClusterID != id.Cluster() })
	j.updateAddresses(others)

	status := j.transport.VoteStatus()
	for _, s := range others {
		// A higher recovery epoch means that the other node was recovered without this one. But while it is starting, it
		// may still find that the recovery was unnecessary, and stop. Wait until it has started before
		// yielding to it, unless this node was also recovered.
		supersedes := s.RecoveryEpoch > id.RecoveryEpoch && (!s.Starting || id.Recovery != nil)
		if supersedes && status != transport.Superseded {
			status = transport.Superseded
			j.log.Error("the cluster was recovered without this node, which no longer belongs to it; to join it, move the data directory aside and start "+
				"this node again with --join; if the recovery was a mistake, stop the recovered node permanently and restart this one",
				"recovered", s.NodeID, "at", s.Addr)
		}
	}

	switch status {
	case transport.Superseded:
		return j.transport.Abstain()
	case transport.Unverified:
		if done, err := checkRecovery(id, others, j.addr(), elapsed, recoveredTimeouts*j.cfg.ElectionTimeout); !done {
			return err
		}
		return j.transport.AllowVotes()
	}
	return nil
}

// yieldsTo decides which of two processes with the same disk ID must stop, and reports whether it is this
// one. A process that is still starting yields to a running process. Otherwise the newer process yields.
func (j *joiner) yieldsTo(info NodeInfo) bool {
	if starting := j.transport.VoteStatus() == transport.Unverified; starting != info.Starting {
		return starting
	}
	return info.Process < j.process
}

// checkRecovery verifies that recovering this node was necessary, and reports whether the check is complete.
// It returns ErrNotLost if the old members have a leader.
//
// If any old member responds, the check stays incomplete until the timeout, because the old members may still
// elect a leader. addr is this node's own address.
func checkRecovery(id disk.Identity, old []NodeInfo, addr string, elapsed, timeout time.Duration) (done bool, err error) {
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

// updateForeignAlarm raises AlarmForeignNode while a member's address is in use by a node from another
// cluster or recovery epoch.
//
// Incoming calls from such a node are rejected without an alarm, because the problem is in the caller's
// cluster.
func (j *joiner) updateForeignAlarm(ctx context.Context) {
	members := j.otherMembers()
	found := make([]string, len(members))
	j.forEachMember(members, func(i int, p Peer) {
		m := members[i]
		want := j.nameOf(string(m.ID))
		s, err := p.Info(ctx)
		if err == nil && nameIn(s).isForeignTo(want) {
			found[i] = fmt.Sprintf("At %s, %v answers instead of %v.", j.transport.Addresses.Current(m.ID, m.Address), nameIn(s), want)
		}
	})
	found = slices.DeleteFunc(found, func(s string) bool { return s == "" })
	if len(found) == 0 {
		j.alarms.Clear(commitlog.AlarmForeignNode)
		return
	}
	j.alarms.Raise(commitlog.AlarmForeignNode, strings.Join(found, " ")+
		" No data is exchanged with it. Start the member again, at any address, or remove it with \"pemba cluster remove\".")
}

// updateAddresses records the current addresses of this node and the given members. It trusts an address only
// if the node there has the member's name and disk ID. That node must also have ruled out that it runs on a
// copied disk.
func (j *joiner) updateAddresses(others []NodeInfo) {
	for _, m := range j.transport.Members() {
		if string(m.ID) == j.cfg.NodeID {
			j.transport.Addresses.Set(m.ID, m.Address, raft.ServerAddress(j.addr()))
		}
		for _, s := range others {
			if nameIn(s) == j.nameOf(string(m.ID)) && !s.Starting && s.DiskID == j.membership.diskOf(s.NodeID) {
				j.transport.Addresses.Set(m.ID, m.Address, raft.ServerAddress(s.Addr))
			}
		}
	}
}
