package cluster

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// snapshotRetryInterval is the pause after a failed snapshot.
const snapshotRetryInterval = 10 * time.Second

// compact runs until the node stops. It takes a snapshot whenever the log has
// grown by SnapshotBytes since the last one. Raft itself checks the number of
// entries.
func (n *Node) compact() {
	defer n.loops.Done()
	for {
		select {
		case <-n.logs.onFull:
		case <-n.stop:
			return
		}
		for n.logs.isFull() {
			err := n.Snapshot()
			if err == nil {
				break
			}
			if n.isStopping() {
				return // the snapshot was abandoned because the node stops
			}
			n.log.Error("take snapshot", "err", err)
			select {
			case <-time.After(snapshotRetryInterval):
			case <-n.stop:
				return
			}
		}
	}
}

// isStopping reports whether Close has begun.
func (n *Node) isStopping() bool {
	select {
	case <-n.stop:
		return true
	default:
		return false
	}
}

// Snapshot writes a snapshot now and deletes the log that it covers, except for
// the trailing part. It returns nil if nothing has changed since the last
// snapshot.
func (n *Node) Snapshot() error {
	err := n.raft.Snapshot().Error()
	if err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return fmt.Errorf("take snapshot: %w", err)
	}
	return nil
}

// trimTrailing converts TrailingBytes to the number of entries that Raft keeps
// behind a snapshot. It is called just before a snapshot becomes durable, after
// which Raft deletes the log.
func (n *Node) trimTrailing(r *raft.Raft) error {
	n.logs.needed.Store(n.neededLog(r))
	last, err := n.logs.LastIndex()
	if err != nil {
		return err
	}
	return n.reloadRaftConfig(r, func(c *raft.ReloadableConfig) {
		c.TrailingLogs = max(n.logs.trailing.entries(last, n.logs.bytes.Load()), minTrailingLogs)
	})
}

// neededLog returns the index from which a leader must keep its log for
// followers that load a snapshot or catch up afterwards, 0 if there are none.
// If writers fill the trailing log faster than a follower loads a snapshot, the
// follower would need another snapshot, endlessly. The log is kept only while
// half of the disk is free.
func (n *Node) neededLog(r *raft.Raft) uint64 {
	if r.State() != raft.Leader {
		return 0
	}
	if free, size, err := n.freeDisk(); err != nil || free < size/2 {
		return 0
	}
	return n.transport.followers.firstNeededIndex(r.GetConfiguration().Configuration().Servers)
}

// reloadRaftConfig changes the settings of a running Raft instance.
func (n *Node) reloadRaftConfig(r *raft.Raft, change func(*raft.ReloadableConfig)) error {
	n.raftConfigMu.Lock()
	defer n.raftConfigMu.Unlock()
	c := r.ReloadableConfig()
	change(&c)
	return r.ReloadConfig(c)
}
