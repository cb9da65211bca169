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

// trimTrailing tells Raft how many log entries to keep behind the next snapshot, so that they add
// up to about Config.TrailingBytes. It also protects the entries that followers still need. It is
// called just before a snapshot becomes durable, because Raft deletes old entries right afterwards.
func (n *Node) trimTrailing(r *raft.Raft) error {
	n.logs.firstNeeded.Store(n.neededLog(r))
	last, err := n.logs.LastIndex()
	if err != nil {
		return err
	}
	return n.reloadRaftConfig(r, func(c *raft.ReloadableConfig) {
		c.TrailingLogs = max(n.logs.trailing.entries(last, n.logs.bytes.Load()), minTrailingLogs)
	})
}

// neededLog returns the first log index that a leader must keep for followers that are loading a
// snapshot or catching up after one. Without these entries, a follower that loads more slowly than
// the log grows would need one snapshot after another. neededLog returns 0, which protects nothing,
// if there is no such follower or if less than half of the disk is free.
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
