package cluster

import (
	"context"
	"fmt"

	"github.com/hashicorp/raft"
)

// A follower that starts from an older copy of its data directory has forgotten entries that it
// acknowledged. Its vote could elect a leader that lacks them. Only the leader that received the
// acknowledgments can notice this. It tells the follower, which then stops.

// reportRollback tells the follower id that it seems to have forgotten the entries up to acked.
func (n *Node) reportRollback(id raft.ServerID, acked LogPosition) error {
	m, isMember := n.member(string(id))
	if !isMember || !n.hasPeers() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), n.cfg.HeartbeatTimeout)
	defer cancel()
	return n.peer(m).ReportRollback(ctx, acked)
}

// ReportRollback stops this node for good if it lacks the entry acked, which its leader has seen it
// acknowledge. A node that is still joining does not vote, so it may simply fetch the entries again.
func (s *Service) ReportRollback(acked LogPosition) error {
	n := s.node
	last, err := n.lastEntry()
	if err != nil {
		return fmt.Errorf("read the last entry: %w", err)
	}
	if last.isBefore(acked) && n.stage() == InCluster {
		n.stopForGood(fmt.Sprintf("its log lacks the entries up to %d that it has acknowledged, so its data directory is an older copy, "+
			"or its disk loses synced writes", acked.Index))
	}
	return nil
}

// showsRollback reports whether resp shows that a follower lacks the entry acked, which it had
// acknowledged before r was sent.
func showsRollback(acked LogPosition, r *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) bool {
	if resp.Term > r.Term {
		return false // a later leader may have removed the entry
	}
	rejectsAcked := !resp.Success && r.PrevLogEntry > 0 && r.PrevLogEntry <= acked.Index
	return resp.LastLog < acked.Index || rejectsAcked
}

// lastPosition returns the last entry that a follower has once it has accepted r.
func lastPosition(r *raft.AppendEntriesRequest) LogPosition {
	if n := len(r.Entries); n > 0 {
		return LogPosition{Term: r.Entries[n-1].Term, Index: r.Entries[n-1].Index}
	}
	return LogPosition{Term: r.PrevLogTerm, Index: r.PrevLogEntry}
}
