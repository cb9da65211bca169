package cluster

import (
	"fmt"
	"io"
	"os"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
)

// The store frees the memory of deleted tuples by compaction, which copies the remaining data. A node that is
// almost full may not have enough memory for that copy. It then reloads its state instead: it writes the
// state to a file, drops it from memory, and loads it again. The node is not ready during a reload, so voters
// take turns, and a leader transfers leadership first.

// reloadIfFirst reloads the state if it is this node's turn.
func (mem *memory) reloadIfFirst() {
	if !mem.mayReload() {
		return
	}
	if err := mem.reload(); err != nil {
		mem.log.Error("failed to reload the state to reclaim memory", "err", err)
	}
}

// mayReload reports whether it is this node's turn to reload, and all other voters are ready. Full
// voters reload in the order of their IDs, and the leader goes last. When the leader's turn has
// come, mayReload transfers leadership and returns false, so that the node reloads as a follower.
func (mem *memory) mayReload() bool {
	if !mem.hasVote() || mem.isSoleVoter() {
		return true
	}

	leads := mem.IsLeader()
	for _, s := range mem.statusesOf(mem.ctx, mem.transport.Voters()) {
		if s.ID == mem.cfg.NodeID {
			continue
		}
		goesFirst := mem.rejectsData(s.Memory) && (leads || (s.ID < mem.cfg.NodeID && s.State != raft.Leader.String()))
		if s.Problem != "" || !s.Ready || goesFirst {
			return false
		}
	}

	if !leads {
		return true
	}
	if err := mem.leadership.transferLeadership(""); err != nil {
		mem.log.Warn("failed to transfer leadership to reclaim memory", "err", err)
	}
	return false
}

// reload writes the store's state to a file, drops it and loads it again. No
// entries are applied in that time.
func (mem *memory) reload() error {
	mem.applying.Lock()
	defer mem.applying.Unlock()
	mem.isLoading.Store(true)
	defer mem.isLoading.Store(false)

	if err := mem.disk.RequireSpace(mem.used.Load(), disk.WholeReserve); err != nil {
		return err
	}
	// A capture that is being hashed would keep the old state in memory.
	mem.hashRounds.cancelAll(errLoading)

	file, err := os.CreateTemp(mem.cfg.DataDir, "reload-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(file.Name()) }()
	defer file.Close()

	if _, err := mem.store.Capture().WriteTo(file); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}

	mem.log.Warn("reloading the state to reclaim memory")
	mem.store.Drop(systemTenant)
	mem.cfg.MemoryUsed(true)
	if err := mem.load(file); err != nil {
		return fmt.Errorf("load what was written: %w", err)
	}
	return nil
}
