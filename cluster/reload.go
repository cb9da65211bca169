package cluster

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/hashicorp/raft"
)

// A compaction needs memory for a copy of the remaining data. A full node may
// not have it if a large tenant keeps most of its data. Such a node writes its
// state to a file, drops it and loads it again. It is not ready during that
// time, so voters take turns, and a leader first transfers leadership.

// reloadIfFirst reloads the state if it is this node's turn.
func (n *Node) reloadIfFirst() {
	if !n.mayReload() {
		return
	}
	n.memory.reload.Store(true)
	defer n.memory.reload.Store(false)
	// Raft calls fsm.Snapshot between two entries, so the state does not change
	// during the reload.
	if err := n.Snapshot(); err != nil && !n.isStopping() {
		n.log.Warn("take a snapshot after reloading the state", "err", err)
	}
}

// mayReload reports whether the other voters can do without this node now. Full
// voters reload in the order of their IDs, the leader last.
func (n *Node) mayReload() bool {
	if !n.hasVote() || n.isSoleVoter() {
		return true
	}
	nodes, err := n.Nodes(context.Background(), false)
	if err != nil {
		return false // cannot happen: only requests for hashes fail
	}
	leads := n.IsLeader()
	for _, s := range nodes {
		if !s.Voter || s.ID == n.cfg.NodeID {
			continue
		}
		isBefore := s.Memory.Share() >= fullMemory && (leads || s.ID < n.cfg.NodeID && s.State != raft.Leader.String())
		if s.Problem != "" || !s.Ready || isBefore {
			return false
		}
	}
	if !leads {
		return true
	}
	if err := n.transferLeadership(""); err != nil {
		n.log.Warn("transfer leadership to reclaim memory", "err", err)
	}
	return false
}

// reloadIfAsked reloads the state if reloadIfFirst has asked for it. It is
// called between two entries.
func (n *Node) reloadIfAsked() {
	if !n.memory.reload.CompareAndSwap(true, false) {
		return
	}
	if err := n.reload(); err != nil {
		n.log.Error("reload the state to reclaim memory", "err", err)
	}
}

// reload writes the store's state to a file, drops it and loads it again. No
// entries may be applied before it returns.
func (n *Node) reload() error {
	n.memory.isLoading.Store(true)
	defer n.memory.isLoading.Store(false)
	if err := n.checkDisk(n.memory.used.Load(), n.cfg.MinFreeDisk); err != nil {
		return err
	}
	file, err := os.CreateTemp(n.cfg.DataDir, "reload-*")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if _, err := n.store.Capture().WriteTo(file); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	n.log.Warn("reload the state to reclaim memory")
	n.store.Drop(systemTenant)
	n.cfg.MemoryUsed(true)
	if err := n.load(file); err != nil {
		return fmt.Errorf("load what was written: %w", err)
	}
	return nil
}
