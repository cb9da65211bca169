package cluster

import (
	"time"

	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

// retention decides when to advance the horizon, which is the oldest readable revision. It samples
// the newest revision from time to time, and moves the horizon to the newest sample that is at least
// window old. Only the goroutine of retainHistory uses it.
type retention struct {
	// window is the history retention. It may change between ticks.
	window time.Duration
	// samples ascends in both time and revision.
	samples []sample
	// lastCommand is the revision of the last command with which this node moved the horizon.
	lastCommand uint64
	// movedAt is when tick last returned a new horizon, in monotonic nanoseconds.
	movedAt int64
}

// sample records that rev was the newest revision at a certain time.
type sample struct {
	time int64 // monotonic, nanoseconds
	rev  uint64
}

// step returns the minimum time between two moves of the horizon. It is a sixtieth of the window,
// but at least a second and at most a minute.
func (r *retention) step() time.Duration {
	return max(min(r.window/60, time.Minute), time.Second)
}

// maxStep bounds the time between two ticks, so that a shorter window takes
// effect soon.
const maxStep = 5 * time.Second

// tick records that rev is the newest revision at time now. It returns the new horizon, or 0 if the
// horizon should stay at current. Revisions that only moved the horizon are not recorded, so an idle
// cluster writes nothing.
func (r *retention) tick(now int64, rev, current uint64) uint64 {
	if last := len(r.samples) - 1; rev != r.lastCommand && (last < 0 || r.samples[last].rev < rev) {
		r.samples = append(r.samples, sample{now, rev})
	}
	if now-r.movedAt < int64(r.step()) {
		return 0
	}
	// Consume the samples that are at least window old. The newest of them is the goal.
	n := 0
	for n < len(r.samples) && r.samples[n].time <= now-int64(r.window) {
		n++
	}
	if n == 0 {
		return 0
	}
	goal := r.samples[n-1].rev
	r.samples = r.samples[n:]
	if goal <= current {
		return 0
	}
	r.movedAt = now
	return goal
}

// Retention returns how long old revisions currently stay readable. It is shorter than
// Config.HistoryRetention while memory is short. A negative result means forever.
func (n *Node) Retention() time.Duration {
	if n.cfg.HistoryRetention < 0 {
		return n.cfg.HistoryRetention
	}
	return n.memory.retention(n.cfg.HistoryRetention)
}

// retainHistory runs until the node stops and advances the horizon. Followers
// also record revisions, so that they can take over, but only leaders propose.
func (n *Node) retainHistory() {
	defer n.loops.Done()
	if n.cfg.HistoryRetention < 0 {
		return
	}
	h := &retention{window: n.cfg.HistoryRetention}
	tick := time.NewTicker(min(h.step(), maxStep))
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			n.advanceHorizon(h)
		case <-n.stop:
			return
		}
	}
}

// advanceHorizon samples the newest revision and, on a leader, proposes a new horizon if one is due.
func (n *Node) advanceHorizon(h *retention) {
	now := int64(time.Since(n.started))
	h.window = n.Retention()
	goal := h.tick(now, n.store.Revision(), n.store.Horizon())
	if faulty.LocalHorizon {
		n.moveHorizonLocally(goal)
		return
	}
	if goal == 0 || !n.IsLeader() {
		return
	}
	out, err := n.raiseHorizon(goal)
	if err != nil {
		n.log.Warn("move horizon", "to", goal, "err", err)
		// Put the sample back, so that a later tick tries again.
		h.samples = append([]sample{{time: now - int64(h.window), rev: goal}}, h.samples...)
		return
	}
	h.lastCommand = out.Revision
}

// raiseHorizon raises the horizon to goal, and returns the outcome of its last command. If that discards
// much history, it uses several commands, so that other writes can be applied between them.
func (n *Node) raiseHorizon(goal uint64) (store.Outcome, error) {
	for {
		step := n.store.HorizonStep(goal)
		out, err := n.proposeLocal(store.Command{Kind: store.KindHorizon, Horizon: step, Actor: actor})
		if err != nil || out.Code != store.OK || step == goal {
			return out, err
		}
	}
}
