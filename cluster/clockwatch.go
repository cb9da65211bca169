package cluster

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

const (
	// clockCheckInterval is how often the leader compares the cluster's time with the voters' clocks, and
	// how often the other members compare their copies with the leader's.
	clockCheckInterval = time.Second
	// clockRetryInterval replaces clockCheckInterval while a node does not know the time, or may have been suspended.
	clockRetryInterval = 20 * time.Millisecond
	// initClockTimeout is how long a new leader that does not know the time tries to reach a majority.
	initClockTimeout = 2 * time.Second
)

// watchClock runs until the node stops. It keeps the node's clock in agreement with the cluster; see TIME.md.
func (n *Node) watchClock() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	for {
		t := n.leaderTerm.Load()
		skew := n.clock.skew()
		isCompared := false
		switch {
		case n.clock.trustsWall && n.clock.isKnown():
			// There is nothing to compare the wall clock with.
			isCompared = true
		case t == nil:
			isCompared = n.followLeaderTime(ctx)
		case t.isReady():
			isCompared = n.followVoterClocks(ctx)
		}
		if isCompared {
			n.clock.noteComparison(skew)
		}
		if n.clock.isKnown() {
			n.updateTimeAlarms()
		}
		interval := clockCheckInterval
		if !n.clock.isKnown() || n.clock.mayLag(n.clock.compared.Load()) {
			interval = clockRetryInterval
		}
		select {
		case <-time.After(interval):
		case <-n.clock.doubts:
		case <-n.stop:
			return
		}
	}
}

// followLeaderTime adjusts this node's clock to the leader's copy of the cluster's time. It reports false if
// it must be repeated.
func (n *Node) followLeaderTime(ctx context.Context) bool {
	id, _ := n.leader()
	leader, ok := n.member(id)
	if !ok || id == n.cfg.NodeID {
		return false
	}
	asked, setting := n.clock.read()
	if !n.hasPeers() {
		// The leader cannot be asked, so only the wall clock is left.
		if !setting.isKnown {
			n.clock.adjust(setting.version, n.cfg.Now(), 0)
		}
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, clockCheckInterval)
	defer cancel()
	s := n.statusOf(ctx, leader, n.peer(leader))
	if s.Time == 0 || s.TimeVersion != setting.version {
		return false
	}
	// If the wall clock is among the times that the answer allows, it is the best estimate.
	t := s.Time
	wall := n.cfg.Now()
	if t < wall && wall-t <= min(n.clock.now()-asked, int64(maxApplyDelay)) {
		t = wall
	}
	offset := n.clock.offsetOf(s.Time, asked)
	if offset < -store.ClockTolerance && time.Duration(wall-t).Abs() <= member.MaxSlew {
		// Both the leader and the wall clock contradict this copy, which may come from damaged state.
		n.clock.setBack(setting.version, t)
		offset = 0
	}
	n.clock.adjust(setting.version, t, min(offset, 0))
	return true
}

// followVoterClocks compares the cluster's time with the voters' clocks, and changes it if a majority calls for
// that. Only the leader calls it. It reports false if it must be repeated.
func (n *Node) followVoterClocks(ctx context.Context) bool {
	record, _ := n.store.Clock()
	if !n.clock.isKnown() {
		// This leader has just applied its own correction, so the time continues from there.
		n.clock.adjust(record.Version, 0, 0)
	}
	clocks := n.readVoterClocks(ctx, record.Version)
	if !clocks.HasQuorum() {
		return !n.hasPeers()
	}
	change, isDue := clocks.NextChange(record, n.clock.now())
	if isDue {
		err := n.changeTime(change, n.clock.now(), record.Epoch)
		if err != nil && !isLeadershipLost(err) {
			n.log.Warn("change the cluster's time", "err", err)
		}
		return err == nil
	}
	// Clocks that are far behind must not slow the time down.
	if offset := clocks.Offset(); offset >= -store.ClockTolerance {
		n.clock.adjust(record.Version, 0, offset)
	}
	return true
}

// updateTimeAlarms raises or clears the alarms about the time.
func (n *Node) updateTimeAlarms() {
	if time.Since(n.started) < member.ClockAlarmDelay {
		return
	}
	record, _ := n.store.Clock()
	n.alarms.UpdateTime(record.Ahead, n.clock.offset(), "the clocks of most voters")
}

// awaitClock calls initClock until it succeeds. It reports false if the term ends or the node stops first.
func (n *Node) awaitClock(t *leaderTerm) bool {
	for {
		err := n.initClock(t)
		if err == nil {
			return true
		}
		n.log.Debug("set the cluster's time", "err", err)
		select {
		case <-time.After(clockRetryInterval):
		case <-t.ended:
			return false
		case <-n.stop:
			return false
		}
	}
}

// initClock sets the time on a new leader that does not know it. The leader takes it from another
// voter. If no voter knows it, all have restarted, and the time jumps to that of their clocks.
func (n *Node) initClock(t *leaderTerm) error {
	if n.clock.isKnown() {
		return nil
	}
	record, logged := n.store.Clock()
	clocks := n.awaitVoterClocks(t, record.Version)
	if clocks.known > 0 {
		n.clock.adjust(record.Version, clocks.known, 0)
		return nil
	}
	stopped := max(logged, n.disk.dir.savedTime(record.Version))
	now := max(n.clock.now()+int64(clocks.downtime()), stopped)
	began := n.clock.mono()
	jumped := time.Duration(now - stopped)
	isNewCluster := logged == 0
	if !isNewCluster && (jumped > member.MaxSlew || len(record.Jumps) > 0) {
		change := store.TimeChange{Kind: store.TimeRestart, By: jumped, Version: record.Version}
		if err := n.changeTime(change, stopped, record.Epoch); err != nil {
			return err
		}
		record.Version++
	}
	now += n.clock.mono() - began
	// If the wall clock agrees, it also accounts for the time that the answers have taken.
	wall := n.cfg.Now()
	if time.Duration(wall-now).Abs() <= maxApplyDelay {
		now = max(now, wall)
	}
	n.clock.adjust(record.Version, now, 0)
	return nil
}

// awaitVoterClocks reads the voters' clocks until a majority answers or one voter knows the time. It gives
// up after initClockTimeout or at the end of the term, and then returns the answers that it has.
func (n *Node) awaitVoterClocks(t *leaderTerm, version uint64) voterClocks {
	ctx, cancel := context.WithTimeout(context.Background(), initClockTimeout)
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	for {
		// A voter that hangs must not delay the first writes for long.
		attempt, endAttempt := context.WithTimeout(ctx, n.cfg.LeaseTimeout)
		clocks := n.readVoterClocks(attempt, version)
		endAttempt()
		if clocks.HasQuorum() || clocks.known > 0 || !n.hasPeers() {
			return clocks
		}
		select {
		case <-time.After(clockRetryInterval):
		case <-t.ended:
			return clocks
		case <-ctx.Done():
			n.log.Warn("no majority of the voters reports its clock; the cluster's time follows those that do")
			return clocks
		}
	}
}

// changeTime commits a change of the time on the leader. from is the time before the change, and belongs to
// epoch. It bypasses the proposer, so that neither a full queue nor a nearly full disk can hold the change back.
func (n *Node) changeTime(change store.TimeChange, from int64, epoch uint32) error {
	c := store.Command{Kind: store.KindTime, TimeChange: change, Time: from, TimeEpoch: epoch, Actor: actor}
	if err := n.setLevel(&c); err != nil {
		return err
	}
	began := n.clock.mono()
	entry := store.Entry{Commands: []store.Command{c}}
	results := localSender{n}.send(Group{Entry: entry.Append(nil)}, 1)
	result := results()[0]
	if result.Err != nil {
		return result.Err
	}
	if err := result.Outcome.Err(); err != nil {
		return err
	}
	// The time has advanced during the commit. If that were lost, a slow commit would look like another jump.
	now := from + n.clock.mono() - began
	switch change.Kind {
	case store.TimeJump, store.TimeRestart:
		now += int64(change.By)
	case store.TimeCorrect, store.TimeReset:
		now -= int64(change.By)
	}
	n.clock.adjust(change.Version+1, now, 0)
	n.log.Info("the cluster's time has changed", "change", change.String())
	return nil
}
