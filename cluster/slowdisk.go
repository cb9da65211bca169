package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/system/faulty"
)

// Raft's heartbeats continue while its main loop waits for the disk, so nobody would replace a leader
// whose disk hangs. Each node therefore measures its own disk, and stays away from leadership if a
// majority of the voters has far faster ones. DISKS.md explains the rules.

const (
	// slowTimeouts is how many heartbeat timeouts writes must stay slow before the disk counts as slow.
	slowTimeouts = 3
	// recoveryTimeouts is how many heartbeat timeouts a slow disk must be fast before it counts as healthy.
	recoveryTimeouts = 5
	// fasterFactor is how many times faster the disks of the other voters must be to take over.
	fasterFactor = 4
	// auditWaitFactor is how many times longer than a write the wait for the audit trail may take. That
	// wait includes compressing and syncing several megabytes.
	auditWaitFactor = 2
)

// slowWrite returns the duration from which a synced write is slow.
func (c *Config) slowWrite() time.Duration { return c.HeartbeatTimeout / 4 }

// hangingWrite returns the duration from which a single synced write counts as hanging.
func (c *Config) hangingWrite() time.Duration { return c.HeartbeatTimeout * 3 / 2 }

// diskSpeed is what a node knows about the speed of its disk.
type diskSpeed struct {
	meter diskMeter
	// probes carries requests to probeDisk. Each request is a channel with room for the result.
	probes chan chan<- error
	// isSlow is true while the alarm AlarmSlowDisk is active.
	isSlow atomic.Bool
	// stalled is notified repeatedly while a write hangs and the cluster can continue without this node.
	stalled signal
}

// diskTimes returns the current measurements of the disk. The audit trail may be on another disk, so
// its delay of the state machine counts, too.
func (n *Node) diskTimes() diskTimes {
	t := n.diskSpeed.meter.read()
	t.waiting = max(t.waiting, n.disk.trail.Waiting()/auditWaitFactor)
	return t
}

// isDiskHanging reports whether a write to the disk is overdue.
func (n *Node) isDiskHanging() bool { return n.diskTimes().waiting >= n.cfg.hangingWrite() }

// diskWatcher decides whether a node's disk is slow, and acts on it. Only the goroutine of watchDiskSpeed uses it.
type diskWatcher struct {
	node *Node
	// fastAt is the last time at which typical writes were fast.
	fastAt time.Time
	// slowAt is the last time at which the disk was found to be slow or hanging.
	slowAt time.Time
	// comparedAt is when the last comparison with the other voters began.
	comparedAt time.Time
	// isReplaceable says that a majority had far faster disks in the last comparison.
	isReplaceable bool
}

// watchDiskSpeed runs until the node stops. It never waits for the disk or for Raft.
func (n *Node) watchDiskSpeed() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	interval := n.cfg.HeartbeatTimeout
	if n.hasPeers() {
		interval /= 10
	}
	w := &diskWatcher{node: n, fastAt: time.Now()}
	for sleep(ctx, interval) {
		w.check(ctx)
	}
}

// check is one pass of watchDiskSpeed.
func (w *diskWatcher) check(ctx context.Context) {
	n := w.node
	problem := w.problem()
	if problem == "" {
		if n.diskSpeed.isSlow.Load() && time.Since(w.slowAt) >= recoveryTimeouts*n.cfg.HeartbeatTimeout {
			w.setReplaceable(false)
			n.diskSpeed.isSlow.Store(false)
			n.alarms.Clear(member.AlarmSlowDisk)
		}
		return
	}
	w.slowAt = time.Now()
	n.alarms.Raise(member.AlarmSlowDisk, problem+" Check the disk of the data directory and the other programs that write to it, or replace the node.")
	if !n.diskSpeed.isSlow.Swap(true) {
		n.leaderChange.notify() // see announcedLeader
	}
	if time.Since(w.comparedAt) >= n.cfg.ElectionTimeout && !faulty.KeepSlowLeader {
		w.compare(ctx)
	}
	if w.isReplaceable && n.isDiskHanging() {
		n.diskSpeed.stalled.notify()
	}
}

// problem describes in a sentence how the disk is slow now. It returns "" if it is not.
func (w *diskWatcher) problem() string {
	cfg := &w.node.cfg
	t := w.node.diskTimes()
	if t.typical < cfg.slowWrite() {
		w.fastAt = time.Now()
	}
	switch {
	case t.waiting >= cfg.hangingWrite():
		return fmt.Sprintf("A write to the disk has not ended after %v.", t.waiting.Round(time.Millisecond))
	case time.Since(w.fastAt) >= slowTimeouts*cfg.HeartbeatTimeout:
		return fmt.Sprintf("Synced writes to the disk take about %v each.", t.typical.Round(time.Millisecond))
	}
	return ""
}

// compare finds out whether the cluster is better off without this node's disk. If so, it keeps the
// node from leading.
func (w *diskWatcher) compare(ctx context.Context) {
	n := w.node
	w.comparedAt = time.Now()
	faster := n.fasterMajority(ctx)
	// If the delay has hit all disks, or this process was suspended, the overdue write ends at about
	// the same time as the probes.
	if !sleep(ctx, n.cfg.HeartbeatTimeout/10) || w.problem() == "" {
		return
	}
	w.setReplaceable(len(faster) > 0)
	if n.IsLeader() && n.isDiskHanging() {
		n.requestTakeover(faster)
	}
}

func (w *diskWatcher) setReplaceable(isReplaceable bool) {
	w.isReplaceable = isReplaceable
	if isReplaceable {
		w.node.eligibility.restrict(member.AlarmSlowDisk, leadAsLastResort)
	} else {
		w.node.eligibility.lift(member.AlarmSlowDisk)
	}
}

// fasterMajority makes the other voters probe their disks. It returns a majority of the voters whose
// disks are far faster than this node's, or nil if there is none. Fewer would not help, because each
// election and each write would still wait for a slow disk. It takes at most a heartbeat timeout.
func (n *Node) fasterMajority(ctx context.Context) []voterDisk {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.HeartbeatTimeout)
	defer cancel()
	majority := len(n.voters())/2 + 1
	answers, count := n.askVoterDisks(ctx, true)
	var faster []voterDisk
	for range count {
		a := <-answers
		if a.isValid && a.Room >= 0 && fasterFactor*a.Latency <= n.diskTimes().latency() {
			faster = append(faster, a)
		}
		if len(faster) == majority {
			return faster
		}
	}
	return nil
}

// requestTakeover asks the voter with the longest log to start an election at once. It replaces Raft's
// transfer of leadership, which needs the main loop. The voters have all entries that this leader has
// stored, because replication has continued while the disk hung.
func (n *Node) requestTakeover(voters []voterDisk) {
	term := n.raft.CurrentTerm()
	if slices.ContainsFunc(voters, func(v voterDisk) bool { return v.Member.Term != term }) {
		return // an election has already begun
	}
	slices.SortFunc(voters, func(a, b voterDisk) int { return cmp.Compare(b.LastIndex, a.LastIndex) })
	for _, v := range voters {
		n.log.Warn("asking another voter to take over because this leader's disk hangs", "to", v.voter.ID)
		err := n.requestCampaign(v.voter)
		if err == nil {
			return
		}
		n.log.Warn("ask another voter to take over", "to", v.voter.ID, "err", err)
	}
}
