package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/apierr"
)

// The disk must never be full, because a failed write of the log ends the
// process. So each node keeps a reserve for snapshots and log maintenance.
// Below MinFreeDisk, a leader refuses writes; below half of it, a follower
// refuses entries; below a quarter, snapshots are abandoned.

// checkDisk returns ErrDiskFull if less than reserve bytes would be free after
// writing size bytes.
func (n *Node) checkDisk(size, reserve int64) error {
	if n.cfg.MinFreeDisk < 0 {
		return nil
	}
	free, _, err := n.freeDisk()
	if err != nil {
		return fmt.Errorf("check free disk space: %w", err)
	}
	if free-size < reserve {
		return fmt.Errorf("%w: node %s has %d MiB free, and needs %d MiB", ErrDiskFull, n.cfg.NodeID, free>>20, (size+reserve)>>20)
	}
	return nil
}

// admitWrites returns ErrDiskFull if this leader's disk is almost full, or if so many voters have
// full disks that nothing can be committed.
func (n *Node) admitWrites() error {
	if err := n.checkDisk(0, n.cfg.MinFreeDisk); err != nil {
		return err
	}
	return n.checkQuorumDisks()
}

// checkQuorumDisks returns an error if nothing can be committed because the
// disks of too many voters are full. It is called for every command and must be
// fast.
func (n *Node) checkQuorumDisks() error {
	full := n.transport.fullDisks.recent(time.Now())
	if len(full) == 0 {
		return nil
	}
	voters := n.voters()
	var names []string
	for _, v := range voters {
		if slices.Contains(full, v) {
			names = append(names, string(v))
		}
	}
	if len(names) > (len(voters)-1)/2 {
		return fmt.Errorf("%w: on %s, so there is no majority", ErrDiskFull, strings.Join(names, ", "))
	}
	return nil
}

// admitEntries refuses entries and snapshots for which this follower has no
// disk space. The leader records the refusal in fullDisks and sends them again later.
func (n *Node) admitEntries(rpc raft.RPC) error {
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if len(r.Entries) > 0 {
			return withDiskFullReason(n.checkDisk(0, n.cfg.MinFreeDisk/2))
		}
	case *raft.InstallSnapshotRequest:
		return withDiskFullReason(n.checkDisk(r.Size, n.cfg.MinFreeDisk/2))
	}
	return nil
}

// withDiskFullReason puts the reason DISK_FULL before an error that wraps ErrDiskFull. Raft's
// transport sends errors only as text, and the leader must recognize this one whatever its wording.
func withDiskFullReason(err error) error {
	if errors.Is(err, ErrDiskFull) {
		return fmt.Errorf("%s: %w", apierr.DiskFull, err)
	}
	return err
}

// freeDisk returns the free and total bytes of the node's disk. A node without a data directory has
// unlimited space.
func (n *Node) freeDisk() (free, size int64, err error) {
	switch {
	case n.cfg.FreeDisk != nil:
		return n.cfg.FreeDisk()
	case n.disk.dir == nil:
		return math.MaxInt64, math.MaxInt64, nil
	}
	return freeDisk(n.disk.dir.path)
}

// transferIfFull transfers leadership if this leader's disk is too full for
// writes and another voter has space.
func (n *Node) transferIfFull(ctx context.Context) error {
	why := n.checkDisk(0, n.cfg.MinFreeDisk)
	if why == nil || len(n.voters()) < 2 {
		return nil
	}
	for _, m := range n.members() {
		if m.Suffrage != raft.Voter || string(m.ID) == n.cfg.NodeID || n.hasFailedTransfer(m) {
			continue
		}
		if s, err := n.peer(m).Status(ctx); err != nil || s.DiskFull || !s.Ready {
			continue
		}
		n.log.Error("transferring leadership to a member with free disk space", "to", m.ID, "why", why)
		_, err := n.transfer(ctx, string(m.ID))
		return err
	}
	return nil
}

// fullDisks records which followers have refused entries because their disks
// are full.
type fullDisks struct {
	mu   sync.Mutex
	last map[raft.ServerID]time.Time // guarded by mu
}

// diskFullTTL is how long a follower's disk counts as full after it has refused entries. It is
// longer than the roughly 10 seconds that Raft may wait before it retries.
const diskFullTTL = 15 * time.Second

// note records the result of sending entries to id. Errors of remote nodes are
// only text, so it searches for the reason that withDiskFullReason adds.
func (f *fullDisks) note(id raft.ServerID, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err == nil:
		delete(f.last, id)
	case strings.Contains(err.Error(), string(apierr.DiskFull)):
		if f.last == nil {
			f.last = map[raft.ServerID]time.Time{}
		}
		f.last[id] = time.Now()
	}
}

// recent returns the followers that have refused entries within diskFullTTL before now.
func (f *fullDisks) recent(now time.Time) []raft.ServerID {
	f.mu.Lock()
	defer f.mu.Unlock()
	var ids []raft.ServerID
	for id, refusedAt := range f.last {
		if now.Sub(refusedAt) < diskFullTTL {
			ids = append(ids, id)
		}
	}
	return ids
}
