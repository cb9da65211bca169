package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
)

// The disk must never be full, because a failed write of the log ends the process. So each node
// keeps a reserve of MinFreeDisk. Below that, a leader accepts only commands that take access away or
// free space. Below half of it, a node accepts no entries. Below a quarter, snapshots are abandoned.

// diskSpaceInterval is how often a node checks its free disk space, and a leader that of the voters.
const diskSpaceInterval = 500 * time.Millisecond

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

// diskShortage says which commands must be refused for lack of disk space. The zero value refuses none.
type diskShortage struct {
	// ordinary is the error for commands that must not use the reserve.
	ordinary error
	// reserved is the error for commands that may use it. If it is set, ordinary is set, too.
	reserved error
	// isScarce says that a disk that is needed has less than three quarters of its reserve. See diskReserve.
	isScarce bool
}

// refusal returns the error for p, or nil if there is room for it. The same commands may use the
// reserves of the disk and of the memory.
func (s diskShortage) refusal(p *proposal) error {
	if p.reserved || p.claim.mayUseReserve {
		return s.reserved
	}
	return s.ordinary
}

// diskShortage returns which commands this leader must refuse, because its own disk or those of too
// many voters are almost full.
func (n *Node) diskShortage() diskShortage {
	voters := n.voterShortage()
	low := n.checkDisk(0, n.cfg.MinFreeDisk)
	if low == nil {
		return voters
	}
	return diskShortage{
		ordinary: low, reserved: cmp.Or(n.checkDisk(0, n.cfg.MinFreeDisk/2), voters.reserved),
		isScarce: voters.isScarce || n.checkDisk(0, n.cfg.MinFreeDisk/4*3) != nil,
	}
}

// voterShortage returns which commands this leader must refuse because of the other voters' disks. It
// is called for every command and must be fast.
func (n *Node) voterShortage() diskShortage {
	if s := n.voterDisks.Load(); s != nil {
		return *s
	}
	return diskShortage{}
}

// withinDiskSpace returns the commands of group for which the disks have room, and refuses the others.
func (q *proposer) withinDiskSpace(group []*proposal) []*proposal {
	shortage := q.node.diskShortage()
	if shortage.ordinary == nil {
		q.diskReserve = diskReserve{}
		return group
	}
	return slices.DeleteFunc(group, func(p *proposal) bool {
		err := shortage.refusal(p)
		if err == nil && p.isOwnersWrite {
			err = q.diskReserve.take(p, q.node.cfg.MinFreeDisk, shortage.isScarce)
		}
		if err != nil {
			p.finish(store.Outcome{}, notProposed(err))
		}
		return err != nil
	})
}

// watchDiskSpace runs until the node stops. It raises an alarm while this node's disk is almost full
// and, on a leader, finds out whether those of the other voters are.
func (n *Node) watchDiskSpace() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	for {
		if n.isDiskLow() {
			n.alarms.Raise(member.AlarmDiskFull, fmt.Sprintf("The disk of the data directory has less than %d MiB free, which is the reserve for "+
				"changes that take access away. Delete other files, or enlarge the disk.", n.cfg.MinFreeDisk>>20))
		} else {
			n.alarms.Clear(member.AlarmDiskFull)
		}
		var shortage diskShortage
		if n.IsLeader() {
			shortage = n.askVoterShortage(ctx)
		}
		n.voterDisks.Store(&shortage)
		if !sleep(ctx, diskSpaceInterval) {
			return
		}
	}
}

// isDiskLow reports whether this node has begun to use its reserve.
func (n *Node) isDiskLow() bool { return errors.Is(n.checkDisk(0, n.cfg.MinFreeDisk), ErrDiskFull) }

// diskRoom returns how many bytes of entries or snapshots this node accepts. It is negative if the node accepts none.
func (n *Node) diskRoom() (int64, error) {
	if n.cfg.MinFreeDisk < 0 {
		return math.MaxInt64, nil
	}
	free, _, err := n.freeDisk()
	if err != nil {
		return 0, fmt.Errorf("check free disk space: %w", err)
	}
	return free - n.cfg.MinFreeDisk/2, nil
}

// askVoterShortage asks the other voters for their disk space. Ordinary commands must stop as soon as
// the majority depends on a voter's reserve, or they would leave no room for revocations.
func (n *Node) askVoterShortage(ctx context.Context) diskShortage {
	ctx, cancel := context.WithTimeout(ctx, diskSpaceInterval)
	defer cancel()
	answers, count := n.askVoterDisks(ctx, false)
	var answered, low, scarce, full []string
	for range count {
		a := <-answers
		if !a.isValid {
			continue
		}
		id := string(a.voter.ID)
		answered = append(answered, id)
		if a.IsLow {
			low = append(low, id)
		}
		if a.IsLow && a.Room < n.cfg.MinFreeDisk/4 {
			scarce = append(scarce, id)
		}
		if a.Room < 0 {
			full = append(full, id)
		}
	}
	refusalWithout := func(ids []string) error {
		// This leader is a voter, too.
		if len(ids) == 0 || 1+len(answered)-len(ids) > (1+count)/2 {
			return nil
		}
		slices.Sort(ids)
		return fmt.Errorf("%w: on %s, so there is no majority", ErrDiskFull, strings.Join(ids, ", "))
	}
	reserved := refusalWithout(full)
	return diskShortage{ordinary: cmp.Or(refusalWithout(low), reserved), reserved: reserved, isScarce: refusalWithout(scarce) != nil}
}

// admitEntries refuses entries and snapshots for which this follower has no
// disk space. The leader sends them again when there is room; see awaitRoom.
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

// transferIfFull hands over leadership if this leader's disk is too full for ordinary writes and
// another voter has room. It reports whether it did.
func (n *Node) transferIfFull(ctx context.Context) bool {
	if !n.isDiskLow() {
		return false
	}
	withRoom, _ := n.readySuccessors(ctx)
	return n.handOverToAny(withRoom, "this node's disk is almost full")
}

// isDiskFullRefusal reports whether err is a follower's answer from withDiskFullReason.
func isDiskFullRefusal(err error) bool {
	return err != nil && strings.Contains(err.Error(), string(apierr.DiskFull))
}

// awaitRoom blocks while the follower id reports that it has no room for size bytes, and this node
// leads in term. Like awaitFollower, it delays an error, so that Raft's pauses do not grow.
func (n *Node) awaitRoom(id raft.ServerID, term uint64, size int64) {
	for n.hasPeers() && n.leadsIn(term) {
		select {
		case <-time.After(n.transport.heartbeatInterval):
		case <-n.stop:
			return
		}
		m, isMember := n.member(string(id))
		if !isMember {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), n.cfg.HeartbeatTimeout)
		r, err := n.peer(m).Disk(ctx, false)
		cancel()
		if err != nil || r.Room >= size {
			return
		}
	}
}
