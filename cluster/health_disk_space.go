package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/wait"
)

// The disk must never fill up, because a failed log write terminates the process. So each node keeps a
// reserve of MinFreeDisk bytes. When free space drops below the reserve, a leader accepts only commands that
// revoke access or free space. Below half of the reserve, a node accepts no commands. Below a quarter, it
// abandons snapshots.

// diskReserveDivisor limits how much of the disk reserve revocations can use. Their commands may total
// MinFreeDisk/diskReserveDivisor bytes.
//
// Half of the reserve is available to revocations. The limit is four times lower, because a command takes
// several times its own size in the log and the audit trail.
const diskReserveDivisor = 8

// diskShortage describes which commands must be rejected for lack of disk space. The zero value rejects none.
type diskShortage struct {
	// low, if set, is the error for ordinary commands. They are not allowed to use the disk reserve.
	low error
	// full, if set, is the error for all commands, including revocations. If full is set, low is set, too.
	full error
	// free is the remaining disk space in bytes. It is valid only if low is set.
	free int64
}

// diskShortage determines which commands this leader must reject for lack of disk space. It considers both
// its own disk and the other voters' disks.
func (h *health) diskShortage() diskShortage {
	voters := h.voterShortage()
	low := h.disk.RequireSpace(0, disk.WholeReserve)
	if low == nil {
		return voters
	}
	// Ignore the error: if the free space cannot be measured, RequireSpace fails below.
	free, _ := h.disk.Available(disk.HalfReserve)
	if voters.low != nil {
		free = min(free, voters.free)
	}
	return diskShortage{low: low, full: cmp.Or(h.disk.RequireSpace(0, disk.HalfReserve), voters.full), free: free}
}

// voterShortage returns which commands this leader must reject because of the other voters' disks. It is
// called for every command and must be fast.
func (h *health) voterShortage() diskShortage {
	if s := h.voterDisks.Load(); s != nil {
		return *s
	}
	return diskShortage{}
}

// isDiskLow reports whether this node's free disk space is below Config.MinFreeDisk.
func (c *core) isDiskLow() bool {
	return errors.Is(c.disk.RequireSpace(0, disk.WholeReserve), ErrDiskFull)
}

// shortageOf determines which commands a leader must reject, given the other voters' disk reports. Ordinary
// commands are rejected once the voters with enough free space no longer form a majority. This preserves the
// space that is reserved for revocations.
func (h *health) shortageOf(others []voterDisk) diskShortage {
	var low, full []string
	free := h.cfg.MinFreeDisk
	for _, a := range others {
		id := string(a.voter.ID)
		if a.IsLow {
			low = append(low, id)
		}
		if a.Available < 0 {
			full = append(full, id)
		} else {
			free = min(free, a.Available)
		}
	}

	errorWithout := func(ids []string) error {
		// The 1 counts this leader, which is also a voter.
		if len(ids) == 0 || 1+len(others)-len(ids) > len(h.voters())/2 {
			return nil
		}
		slices.Sort(ids)
		return fmt.Errorf("%w: on %s, so there is no majority", ErrDiskFull, strings.Join(ids, ", "))
	}
	return diskShortage{low: cmp.Or(errorWithout(low), errorWithout(full)), full: errorWithout(full), free: free}
}

// diskInterval is how often watchDisks checks the disks.
const diskInterval = 500 * time.Millisecond

// watchDisks runs until the node stops. It raises an alarm while this node's disk is almost full. On a
// leader, it also checks whether the other voters' disks are full. On a node without a leader, it fetches the
// voters' write latencies, and lengthens the election timeout if necessary.
func (h *health) watchDisks() {
	for isRunning := true; isRunning; isRunning = wait.Sleep(h.ctx, diskInterval) {
		h.updateDiskAlarms()
		var others []voterDisk
		if h.IsLeader() || !h.HasLeader() {
			others = h.readVoterDisks()
		}
		h.voterDisks.Store(new(h.shortageOf(others)))
		if err := h.transport.SetWriteLatency(h.electionLatency(others)); err != nil {
			h.log.Warn("failed to set the election timeout", "err", err)
		}
	}
}

// lowDiskBytes is the threshold for AlarmDiskLow. A node raises the alarm if it has less free space than this
// and its disk is more than half full.
const lowDiskBytes = 2_000_000_000

// updateDiskAlarms raises or clears the alarms about the free space of this node's disk.
func (h *health) updateDiskAlarms() {
	isFull := h.isDiskLow()
	h.alarms.Set(commitlog.AlarmDiskFull, isFull, fmt.Sprintf("The data directory's disk has less than %d MiB free, which is the reserve for "+
		"changes that revoke access. Delete other files, or enlarge the disk.", h.cfg.MinFreeDisk>>20))
	free, size, err := h.disk.Free()
	h.alarms.Set(commitlog.AlarmDiskLow, !isFull && err == nil && free < min(lowDiskBytes, size/2),
		fmt.Sprintf("The data directory's disk has only %d MiB free. Delete other files, or enlarge the disk.", free>>20))
}

// electionLatency returns the write latency that limits the speed of an election. This is the latency of the
// slowest disk in the majority that this node needs. The argument holds the reports of the voters that
// responded.
func (h *health) electionLatency(others []voterDisk) time.Duration {
	latency := h.disk.Times().Typical
	slices.SortFunc(others, func(a, b voterDisk) int { return cmp.Compare(a.Latency, b.Latency) })
	if needed := len(h.voters()) / 2; needed > 0 && needed <= len(others) {
		latency = max(latency, others[needed-1].Latency)
	}
	// Cap the result, so that a hung disk does not delay elections for minutes after it recovers.
	return min(latency, h.cfg.hangingWrite()*2)
}
