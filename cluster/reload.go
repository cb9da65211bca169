package cluster

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/hashicorp/raft"
)

// The store frees the memory of deleted tuples by compaction, which copies the remaining data. A
// node that is almost full may have no room for that copy. It then reloads its state instead: it
// writes the state to a file, drops it from memory, and loads it again. The node is not ready during
// a reload, so voters take turns, and a leader transfers leadership first.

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

// mayReload reports whether it is this node's turn to reload, and all other voters are ready. Full
// voters reload in the order of their IDs, and the leader goes last. When the leader's turn has
// come, mayReload transfers leadership and returns false, so that the node reloads as a follower.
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
		goesFirst := n.refusesData(s.Memory) && (leads || s.ID < n.cfg.NodeID && s.State != raft.Leader.String())
		if s.Problem != "" || !s.Ready || goesFirst {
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
	// A capture that is being hashed would keep the old state in memory.
	n.hashRounds.cancelAll(errLoading)
	file, err := os.CreateTemp(n.cfg.DataDir, "reload-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(file.Name()) }()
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
