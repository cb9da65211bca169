package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// clockCheckInterval is how often a node compares its clock with the cluster's time.
	clockCheckInterval = time.Second
	// clockWarnInterval is the minimum time between two log messages about a wrong clock.
	clockWarnInterval = time.Minute

	// A sole voter cannot ask others for the time. If its clock jumps ahead by at most
	// maxSoloClockJump, the machine may have been suspended, and the node accepts the new time after
	// soloClockDelay.
	soloClockDelay   = time.Minute
	maxSoloClockJump = 24 * time.Hour
)

// watchClock runs until the node stops. It reports a wrong clock and, on a
// leader, corrects the cluster's time.
func (n *Node) watchClock() {
	tick := time.NewTicker(clockCheckInterval)
	defer tick.Stop()
	// since is when the clock became wrong, and reported is when that was last logged. Both are zero
	// while the clock is right.
	var since, reported time.Time
	for {
		select {
		case <-tick.C:
		case <-n.stop:
			return
		}
		off := n.clock.offset()
		switch {
		case off == 0 && !since.IsZero():
			n.log.Info("this node's clock agrees with the cluster's time again")
			since, reported = time.Time{}, time.Time{}
			continue
		case off == 0:
			continue
		case since.IsZero():
			since = time.Now()
		}
		if time.Since(reported) >= clockWarnInterval {
			reported = time.Now()
			n.log.Error("this node's clock differs from the cluster's time; correct the clock or, if it is right, restart the node",
				"clock_is_ahead_by", off, "leads", n.IsLeader())
		}
		if off > 0 && n.IsLeader() {
			n.correctClock(time.Since(since))
		}
	}
}

// correctClock runs on a leader whose wall clock has been ahead of the cluster's time for aheadFor.
// It advances the cluster's time to the median of the voters' clocks. A sole voter accepts its own
// clock after soloClockDelay.
func (n *Node) correctClock(aheadFor time.Duration) {
	if n.isSoleVoter() {
		if aheadFor >= soloClockDelay && n.clock.offset() <= maxSoloClockJump {
			n.clock.advance(n.cfg.Now())
			n.log.Warn("the cluster's time now follows this node's clock, which was changed a while ago")
		}
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), clockCheckInterval)
	defer cancel()
	if t, ok := n.votersTime(ctx); ok {
		n.clock.advance(t)
	}
}

// initClock sets the time on a new leader. A process that has just started
// knows only its own clock, which may be wrong, so it asks the other voters. If
// too few answer, it uses its own clock.
func (n *Node) initClock() {
	if n.clock.isKnown() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), n.cfg.LeaseTimeout)
	defer cancel()
	t, ok := n.votersTime(ctx)
	if !ok {
		n.log.Warn("no majority reports its time; using this node's clock as the cluster's time")
		t = n.cfg.Now()
	}
	n.clock.advance(t)
}

// votersTime returns the lower median of the voters' clocks, including this
// node's, so that a minority of fast clocks has no effect. ok is false if no
// majority answers before ctx ends.
func (n *Node) votersTime(ctx context.Context) (t int64, ok bool) {
	voters := n.voters()
	need := len(voters)/2 + 1
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Ask the other voters in parallel. An answer of 0 means that a voter's clock is unknown.
	answers := make(chan int64, len(voters))
	asked := 0
	for _, m := range n.members() {
		if m.Suffrage == raft.Voter && string(m.ID) != n.cfg.NodeID && n.hasPeers() {
			asked++
			n.loops.Go(func() {
				s, err := n.peer(m).Status(ctx)
				if err != nil {
					s.Clock = 0
				}
				answers <- s.Clock
			})
		}
	}
	clocks := []int64{n.cfg.Now()}
	for ; asked > 0; asked-- {
		select {
		case c := <-answers:
			if c > 0 {
				clocks = append(clocks, c)
			}
		case <-ctx.Done():
			// Stop waiting: this makes the current iteration the last one.
			asked = 1
		case <-n.stop:
			return 0, false
		}
	}
	slices.Sort(clocks)
	return clocks[(len(clocks)-1)/2], len(clocks) >= need
}
