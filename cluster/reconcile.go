package cluster

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/store"
)

// reconcileInterval is how often a leader checks the members.
const reconcileInterval = time.Second

// minVoters is the number of voters that must remain after a dead voter is removed automatically.
// With fewer, one more failure would stop the cluster.
const minVoters = 3

// reconcile runs until the node stops. On a leader, it completes interrupted
// removals, removes dead members, raises the cluster's feature level, and
// transfers leadership if the disk is full.
func (n *Node) reconcile() {
	tick := time.NewTicker(reconcileInterval)
	defer tick.Stop()
	for {
		began := time.Now()
		select {
		case <-tick.C:
		case <-n.stop:
			return
		}
		// After this process has been frozen, all members look dead for a moment.
		wasFrozen := time.Since(began) > 2*reconcileInterval
		if !n.IsLeader() || wasFrozen {
			continue
		}
		if err := n.reconcileMembers(); err != nil && !isLeadershipLost(err) {
			n.log.Warn("check the members", "err", err)
		}
	}
}

// reconcileMembers is one pass of reconcile. It removes at most one member.
func (n *Node) reconcileMembers() error {
	ctx, cancel := context.WithTimeout(context.Background(), reconcileInterval)
	defer cancel()
	if err := n.lockMembership(ctx); err != nil {
		return err
	}
	defer n.unlockMembership()
	if n.transferIfFull(ctx) {
		return nil
	}
	for _, m := range n.members() {
		r, _, err := n.memberRecord(string(m.ID))
		if err != nil {
			return err
		}
		switch {
		case string(m.ID) == n.cfg.NodeID:
			// The leader never removes itself.
		case r.Removed:
			return n.finishRemoval(m, r)
		case n.isDead(m):
			n.log.Warn("removing a member that has not responded for a long time", "id", m.ID, "voter", m.Suffrage == raft.Voter)
			return n.remove(m, false)
		}
	}
	return n.raiseLevel()
}

// isDead reports whether m has been silent for so long that it should be
// removed. Voters are kept if fewer than minVoters or no quorum would remain.
func (n *Node) isDead(m raft.Server) bool {
	after := n.cfg.DeadNonvoterAfter
	if m.Suffrage == raft.Voter {
		after = n.cfg.DeadVoterAfter
	}
	if after <= 0 || n.isReachable(m.ID, after) {
		return false
	}
	return m.Suffrage != raft.Voter || len(n.voters()) > minVoters && n.checkQuorumWithout(m, false) == nil
}

// FeatureLevel returns the feature level that all members support. The log must
// not contain anything that needs a higher one. A node that others cannot join
// uses its own level, unless the level is held.
func (n *Node) FeatureLevel() int {
	if !n.hasPeers() && !n.isLevelHeld() {
		return n.cfg.level
	}
	level, err := strconv.Atoi(string(n.systemRecord(levelKey)))
	if err != nil {
		// No level has been recorded, so only the first level is safe.
		return 1
	}
	return level
}

// raiseLevel raises the cluster's feature level to the lowest level of its
// members, unless it is held.
func (n *Node) raiseLevel() error {
	level := n.cfg.level
	for _, m := range n.members() {
		if string(m.ID) == n.cfg.NodeID {
			continue
		}
		r, found, err := n.memberRecord(string(m.ID))
		if err != nil || !found {
			return err
		}
		level = min(level, r.Level)
	}
	if level <= n.FeatureLevel() || n.isLevelHeld() {
		return nil
	}
	n.log.Info("raising the feature level because all members support it", "level", level)
	e := recordEdit{node: n}
	// A precondition without a value requires that the record does not exist.
	e.preconditions = append(e.preconditions, store.Precondition{Kind: store.PreRecordEquals, Record: heldKey})
	e.set(levelKey, fmt.Append(nil, level))
	return e.commit()
}
