package cluster

import (
	"errors"

	"github.com/hashicorp/raft"
)

// hasInstalled reports whether this node already has everything that the snapshot in r contains, in
// which case the request must not reach Raft. Raft does not check this. It would go back to the
// snapshot's state and delete its log, including entries that this node has acknowledged since.
// Such a stale request can arrive after the process was suspended or the network was partitioned.
//
// The transport calls hasInstalled between two requests.
func (n *Node) hasInstalled(r *raft.InstallSnapshotRequest) bool {
	// VerifyLeader is used only to wait for Raft's main loop. Once that has answered, it has finished
	// the previous request.
	if err := n.raft.VerifyLeader().Error(); errors.Is(err, raft.ErrRaftShutdown) || r.Term < n.raft.CurrentTerm() {
		return false // Raft will refuse the request
	}
	if r.LastLogIndex <= n.raft.AppliedIndex() {
		return true // applied entries are committed, and committed entries are the same everywhere
	}
	var e raft.Log
	err := n.logs.GetLog(r.LastLogIndex, &e)
	return err == nil && e.Term == r.LastLogTerm
}
