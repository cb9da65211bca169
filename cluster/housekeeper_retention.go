package cluster

import (
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
)

// retention decides when to advance the horizon, which is the oldest readable revision. It periodically
// samples the current revision. Once a sample is older than the retention window, its revision can become the
// horizon. Only discardOldData uses this type.
type retention struct {
	// began is the base for the times in the other fields.
	began time.Time
	// window is the history retention. It may change between ticks.
	window time.Duration
	// samples is in ascending order of both time and revision.
	samples []sample
	// lastCommand is the revision of this node's most recent command to advance the horizon.
	lastCommand uint64
	// movedAt is when tick last returned a new horizon, in monotonic nanoseconds.
	movedAt int64
	// searchAt is when the audit trail may next be searched for a horizon, in monotonic nanoseconds.
	searchAt int64
}

// sample records that rev was the newest revision at a certain time.
type sample struct {
	time int64 // monotonic, nanoseconds
	rev  uint64
}

// step returns the minimum time between two advances of the horizon. It is 1/60 of the window, but at least a
// second and at most a minute.
func (r *retention) step() time.Duration {
	return max(min(r.window/60, time.Minute), time.Second)
}

// maxStep bounds the time between two ticks, so that a shorter window takes
// effect soon.
const maxStep = 5 * time.Second

// tick records that rev is the newest revision at the given time. It returns the new horizon, or 0 if the
// horizon should not change.
//
// tick ignores revisions that only advanced the horizon. Otherwise each advance would cause another, and an
// idle cluster would never stop writing.
func (r *retention) tick(now int64, rev, current uint64) uint64 {
	if last := len(r.samples) - 1; rev != r.lastCommand && (last < 0 || r.samples[last].rev < rev) {
		r.samples = append(r.samples, sample{now, rev})
	}

	if now-r.movedAt < int64(r.step()) {
		return 0
	}

	// Remove the samples that have left the retention window. The newest of these becomes the horizon.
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

// retention implements Node.Retention.
func (hk *housekeeper) retention() time.Duration {
	if hk.cfg.HistoryRetention < 0 {
		return hk.cfg.HistoryRetention
	}
	return hk.memory.shortenedRetention(hk.cfg.HistoryRetention)
}

// discardOldData runs until the node stops. It advances the horizon and deletes expired tuples. Only the
// leader proposes these changes, but followers also sample revisions so that they can take over.
func (hk *housekeeper) discardOldData() {
	r := &retention{window: hk.cfg.HistoryRetention, began: time.Now()}
	interval := min(r.step(), maxStep)
	for delay := interval; wait.Sleep(hk.ctx, delay); {
		hk.advanceHorizon(r)
		began := time.Now()
		delay = interval
		// Keep advancing the horizon while working through a large backlog of expired tuples.
		for hk.deleteExpired() {
			if time.Since(began) >= interval {
				delay = 0
				break
			}
		}
	}
}

// advanceHorizon samples the newest revision and, on a leader, proposes a new horizon if one is due.
func (hk *housekeeper) advanceHorizon(r *retention) {
	now := int64(time.Since(r.began))
	r.window = hk.retention()
	goal := r.tick(now, hk.store.Revision(), hk.store.Horizon())
	if !hk.IsLeader() {
		return
	}

	// Samples do not survive a restart, so the audit trail replaces them until they cover the window.
	if now < int64(r.window) && now >= r.searchAt {
		r.searchAt = now + int64(r.step())
		audited, err := hk.auditedHorizon(r.window)
		if err != nil && !hk.isStopping() {
			hk.log.Warn("failed to find the history horizon in the audit trail", "err", err)
		}
		goal = max(goal, audited)
	}
	if goal <= hk.store.Horizon() {
		return
	}

	out, err := hk.raiseHorizon(goal)
	if err != nil {
		hk.log.Warn("failed to advance the history horizon", "to", goal, "err", err)
		// Put the sample back, so that a later tick tries again.
		r.samples = append([]sample{{time: now - int64(r.window), rev: goal}}, r.samples...)
		return
	}
	r.lastCommand = out.Revision
}

// auditedHorizon returns the newest revision that the audit trail shows to be older than the window, as
// measured by the watermark. It returns 0 if there is none, and after an error.
func (hk *housekeeper) auditedHorizon(window time.Duration) (uint64, error) {
	trail := hk.disk.Trail
	if trail == nil {
		return 0, nil
	}

	agreed, err := hk.agreedTime(hk.ctx)
	if err != nil {
		return 0, err
	}

	revision, err := trail.RevisionBefore(hk.ctx, time.Unix(0, agreed.Watermark.Time).Add(-window))
	if err != nil {
		return 0, err
	}

	// The revisions after the last old record may be recent, such as writes that changed nothing.
	return trail.LastRecorded(hk.ctx, min(revision, hk.store.Revision()))
}

// raiseHorizon raises the horizon to the given revision. It splits a large advance into several commands, so
// that other writes can be applied in between. It returns the outcome of the last command.
func (hk *housekeeper) raiseHorizon(goal uint64) (store.Outcome, error) {
	for {
		step := hk.store.HorizonStep(goal)
		out, err := hk.proposer.proposeLocal(store.Command{Kind: store.KindHorizon, Horizon: step, Actor: actor})
		if err != nil || out.Code != store.OK || step == goal {
			return out, err
		}
	}
}
