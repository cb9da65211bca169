package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/wait"
)

// reconcileInterval is how often a leader checks the members.
const reconcileInterval = time.Second

// minVoters is the number of voters that must remain after a dead voter is removed automatically.
// With fewer, one more failure would stop the cluster.
const minVoters = 3

// reconcile runs until the node stops. On a leader, it cancels interrupted
// removals, removes dead members, raises the cluster's feature level, and
// transfers leadership if the disk is full.
func (ms *membership) reconcile() {
	for began := time.Now(); wait.Sleep(ms.ctx, reconcileInterval); began = time.Now() {
		// Detect whether this process was suspended. Right after a suspension, all members look dead.
		wasFrozen := time.Since(began) > 2*reconcileInterval
		if !ms.IsLeader() || wasFrozen {
			continue
		}
		if err := ms.reconcileMembers(); err != nil && !isLeadershipLost(err) {
			ms.log.Warn("failed to reconcile the cluster's members", "err", err)
		}
	}
}

// reconcileMembers is one pass of reconcile. It removes at most one member.
func (ms *membership) reconcileMembers() error {
	ctx, cancel := context.WithTimeout(context.Background(), reconcileInterval)
	defer cancel()
	if err := ms.lockMembership(ctx); err != nil {
		return err
	}
	defer ms.unlockMembership()

	if ms.leadership.transferIfFull(ctx) {
		return nil
	}

	for _, m := range ms.transport.Members() {
		r, _, err := ms.memberRecord(string(m.ID))
		if err != nil {
			return err
		}
		switch {
		case r.Removed:
			// The removal was never reported as successful, and the cluster may now depend on the member.
			ms.log.Warn("canceling an interrupted removal; run \"pemba cluster remove\" again", "id", m.ID)
			r.Removed = false
			return ms.setMember(string(m.ID), &r)
		case string(m.ID) == ms.cfg.NodeID:
			// The leader never removes itself.
		case ms.isDead(m):
			ms.log.Warn("removing a member that has not responded for a long time", "id", m.ID, "voter", m.Suffrage == raft.Voter)
			return ms.remove(m, false)
		}
	}

	return ms.raiseLevel()
}

// isDead reports whether server has been silent for so long that it should be removed. It returns false for a
// voter whose removal would break the quorum or leave fewer than minVoters.
func (ms *membership) isDead(server raft.Server) bool {
	after := ms.cfg.DeadNonvoterAfter
	if server.Suffrage == raft.Voter {
		after = ms.cfg.DeadVoterTimeout
	}
	if after <= 0 || ms.isReachable(server.ID, after) {
		return false
	}
	return server.Suffrage != raft.Voter || (len(ms.voters()) > minVoters && ms.checkQuorumWithout(server, false) == nil)
}
