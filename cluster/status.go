package cluster

import (
	"github.com/hashicorp/raft"
)

// Status returns the node's status.
func (n *Node) Status() Status {
	leader, _ := n.leader()
	s := Status{
		NodeID:       n.cfg.NodeID,
		State:        n.raft.State().String(),
		Ready:        n.Ready(),
		Leader:       leader,
		Term:         n.raft.CurrentTerm(),
		CommitIndex:  n.raft.CommitIndex(),
		Applied:      n.store.Revision(),
		LastLogIndex: n.raft.LastIndex(),
		Horizon:      n.store.Horizon(),
		LogBytes:     n.logs.bytesSinceSnapshot(),
		ClockOff:     n.clock.offset(),
		Memory:       n.memoryUse(),
		AuditGaps:    n.disk.trail.Gaps(),
		Level:        n.FeatureLevel(),
		LevelHeld:    n.isLevelHeld(),
		Alarms:       n.alarms.active(),
	}
	s.ClusterID, s.Incarnation = n.store.Cluster()
	// After a start, the store may be empty until a leader says what is committed.
	setDefault(&s.ClusterID, n.disk.identity.get().ClusterID)
	if index, err := n.disk.snaps.newest(); err == nil {
		s.SnapshotIndex = index
	}
	s.DiskFree = -1 // unknown
	if free, _, err := n.freeDisk(); err == nil {
		s.DiskFree = free
	}
	for _, m := range n.members() {
		s.Members = append(s.Members, Member{ID: string(m.ID), Addr: string(m.Address), Voter: m.Suffrage == raft.Voter})
	}
	return s
}
