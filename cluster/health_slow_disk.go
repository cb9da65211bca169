package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/wait"
)

// Raft's heartbeats continue while its main loop waits for the disk, so the followers would never replace a
// leader whose disk hangs. Each node therefore measures its own disk, and gives up leadership if a majority
// of the voters has much faster disks. HEALTH.md explains the rules.

const (
	// slowTimeouts is how many heartbeat timeouts writes must stay slow before the disk counts as slow.
	slowTimeouts = 3
	// recoveryTimeouts is how many heartbeat timeouts a slow disk must be fast before it counts as healthy.
	recoveryTimeouts = 5
	// fasterFactor is how many times faster the other voters' disks must be before this node gives up
	// leadership.
	fasterFactor = 4
)

// slowWrite returns the latency at which a synced write counts as slow.
func (c *Config) slowWrite() time.Duration { return c.HeartbeatTimeout / 4 }

// hangingWrite returns how long a single synced write may take before it counts as hanging.
func (c *Config) hangingWrite() time.Duration { return c.HeartbeatTimeout * 3 / 2 }

// isDiskHanging reports whether a write to the disk is overdue.
func (c *core) isDiskHanging() bool { return c.disk.Times().Waiting >= c.cfg.hangingWrite() }

// isHangingButNeeded reports whether the disk hangs, and the cluster cannot continue without this node.
func (h *health) isHangingButNeeded() bool { return h.isDiskHanging() && !h.isReplaceable.Load() }

// diskSpeed is the state that watchDiskSpeed keeps between checks.
type diskSpeed struct {
	// isSlow is true while the alarm AlarmDiskSlow is active.
	isSlow bool
	// fastAt is the last time at which typical writes were fast.
	fastAt time.Time
	// slowAt is the last time at which the disk was found to be slow or hanging.
	slowAt time.Time
	// comparedAt is when the last comparison with the other voters began.
	comparedAt time.Time
}

// watchDiskSpeed monitors the disk's write latency until the node stops. It probes the disk while it is idle,
// so that the node notices when the disk becomes slow or recovers. It never blocks on the disk or on Raft.
func (h *health) watchDiskSpeed() {
	interval := h.cfg.HeartbeatTimeout
	if h.hasPeers() {
		interval /= 10
	}
	speed := &diskSpeed{fastAt: time.Now()}
	for wait.Sleep(h.ctx, interval) {
		if h.isProbeDue() {
			h.startProbe()
		}
		h.checkDiskSpeed(speed)
	}
}

// checkDiskSpeed is one pass of watchDiskSpeed.
func (h *health) checkDiskSpeed(speed *diskSpeed) {
	problem := h.describeSlowness(speed)
	if problem == "" {
		if speed.isSlow && time.Since(speed.slowAt) >= recoveryTimeouts*h.cfg.HeartbeatTimeout {
			speed.isSlow = false
			h.isReplaceable.Store(false)
			h.leadership.lift(commitlog.AlarmDiskSlow)
			h.transport.SetDiskSlow(false)
			h.alarms.Clear(commitlog.AlarmDiskSlow)
		}
		return
	}

	speed.isSlow = true
	speed.slowAt = time.Now()
	h.alarms.Raise(commitlog.AlarmDiskSlow, problem+" Check the data directory's disk and the other processes that write to it, or replace the node.")
	h.transport.SetDiskSlow(true)

	if time.Since(speed.comparedAt) >= h.cfg.ElectionTimeout {
		h.compareDisks(speed)
	}
	if h.isReplaceable.Load() && h.isDiskHanging() {
		h.stalled.Notify()
	}
}

// describeSlowness returns a sentence that describes the disk's current latency problem, or "" if the disk is
// not slow.
func (h *health) describeSlowness(speed *diskSpeed) string {
	t := h.disk.Times()
	if t.Typical < h.cfg.slowWrite() {
		speed.fastAt = time.Now()
	}
	switch {
	case t.Waiting >= h.cfg.hangingWrite():
		return fmt.Sprintf("A disk write has not completed after %v.", t.Waiting.Round(time.Millisecond))
	case time.Since(speed.fastAt) >= slowTimeouts*h.cfg.HeartbeatTimeout:
		return fmt.Sprintf("Synced writes to the disk take about %v each.", t.Typical.Round(time.Millisecond))
	}
	return ""
}

// compareDisks checks whether a majority of the voters has much faster disks than this node. If so, it keeps
// this node from being the leader.
func (h *health) compareDisks(speed *diskSpeed) {
	speed.comparedAt = time.Now()
	faster := h.fasterMajority(h.ctx)
	// Wait briefly and measure again, to rule out a false alarm. All disks may have stalled together, or this
	// process may have been suspended. In both cases, the overdue write is about to complete.
	if !wait.Sleep(h.ctx, h.cfg.HeartbeatTimeout/10) || h.describeSlowness(speed) == "" {
		return
	}
	h.isReplaceable.Store(len(faster) > 0)
	if len(faster) == 0 {
		h.leadership.lift(commitlog.AlarmDiskSlow)
		return
	}
	h.leadership.restrict(commitlog.AlarmDiskSlow)
	if h.IsLeader() && h.isDiskHanging() {
		h.requestTakeover(faster)
	}
}

// fasterMajority looks for a majority of the voters whose disks are much faster than this node's. It returns
// those voters, or nil if there are too few. With only a minority of fast disks, every write would still wait
// for a slow disk.
//
// It makes the other voters probe their disks, which takes at most a heartbeat timeout.
func (h *health) fasterMajority(ctx context.Context) []voterDisk {
	ctx, cancel := context.WithTimeout(ctx, h.cfg.HeartbeatTimeout)
	defer cancel()
	majority := len(h.voters())/2 + 1
	reports, count := h.pollVoterDisks(ctx, true)
	var faster []voterDisk
	for range count {
		a := <-reports
		if a.isValid && a.Available >= 0 && fasterFactor*a.Latency <= h.disk.Times().Latency() {
			faster = append(faster, a)
		}
		if len(faster) == majority {
			return faster
		}
	}
	return nil
}

// requestTakeover asks the voter with the longest log to start an election immediately.
//
// A leader with a hung disk cannot use Raft's leadership transfer, because Raft's main loop is blocked.
// Replication continues, though, so the voters have every entry that this leader has stored.
func (h *health) requestTakeover(voters []voterDisk) {
	term := h.raft.CurrentTerm()
	if slices.ContainsFunc(voters, func(v voterDisk) bool { return v.Member.Term != term }) {
		return // an election has already begun
	}
	slices.SortFunc(voters, func(a, b voterDisk) int { return cmp.Compare(b.LastIndex, a.LastIndex) })
	for _, v := range voters {
		h.log.Warn("asking another voter to take over because this leader's disk hangs", "to", v.voter.ID)
		err := h.transport.RequestCampaign(v.voter)
		if err == nil {
			return
		}
		h.log.Warn("failed to ask another voter to take over", "to", v.voter.ID, "err", err)
	}
}
