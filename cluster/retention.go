package cluster

import (
	"time"

	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

// retention decides how far the horizon can advance: to the newest revision
// that is at least window old. It remembers when revisions were current, so the
// store does not have to. It belongs to the goroutine of retainHistory.
type retention struct {
	window  time.Duration // may change between ticks
	samples []sample      // times and revisions ascend
	own     uint64        // revision of the last horizon command
	moved   int64         // when the horizon last moved
}

type sample struct {
	time int64 // monotonic, nanoseconds
	rev  uint64
}

// step returns how much older than the window the horizon may be.
func (h *retention) step() time.Duration {
	return max(min(h.window/60, time.Minute), time.Second)
}

// maxStep bounds the time between two ticks, so that a shorter window takes
// effect soon.
const maxStep = 5 * time.Second

// tick records that rev is the newest revision at time now, and returns the new
// horizon, 0 if it should not move. Revisions that only moved the horizon do
// not count, so an idle cluster writes nothing.
func (h *retention) tick(now int64, rev, current uint64) uint64 {
	if last := len(h.samples) - 1; rev != h.own && (last < 0 || h.samples[last].rev < rev) {
		h.samples = append(h.samples, sample{now, rev})
	}
	if now-h.moved < int64(h.step()) {
		return 0
	}
	n := 0
	for n < len(h.samples) && h.samples[n].time <= now-int64(h.window) {
		n++
	}
	if n == 0 {
		return 0
	}
	goal := h.samples[n-1].rev
	h.samples = h.samples[n:]
	if goal <= current {
		return 0
	}
	h.moved = now
	return goal
}

// Retention returns how far back views are readable at the moment; negative = for ever. It is
// shorter than configured while memory is short.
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
	out, err := n.proposeLocal(store.Command{Kind: store.KindHorizon, Horizon: goal, Actor: actor})
	if err != nil {
		n.log.Warn("move horizon", "to", goal, "err", err)
		h.samples = append([]sample{{now - int64(h.window), goal}}, h.samples...)
		return
	}
	h.own = out.Revision
}
