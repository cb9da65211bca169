package clock

import "time"

// CatchUpDelay is how long the cluster must run while a majority of the voters shows a later time, before the
// watermark catches up with that time.
const CatchUpDelay = time.Hour

// A history remembers the times that a majority of the voters has shown during the last CatchUpDelay.
type history struct {
	// running is how long a majority has been answering, in nanoseconds.
	running int64
	// lastMono is the monotonic time of the last comparison. It is valid only if isRunning is set.
	lastMono  int64
	isRunning bool
	// minutes holds one element for each minute of running that had a comparison, oldest first.
	minutes []minute
}

// A minute summarizes the comparisons of one minute.
type minute struct {
	// began is the value of history.running at its first comparison.
	began int64
	// skew is the least that the majority's time was ahead of the monotonic clock.
	skew int64
}

// includes reports whether a comparison belongs to m. A jump ends a minute early, so that the hour counts from the jump.
func (m minute) includes(running, skew int64) bool {
	return running-m.began < int64(time.Minute) && skew-m.skew <= int64(Tolerance)
}

// pause notes a comparison that no majority has answered. The time around it does not count as running.
func (h *history) pause() { h.isRunning = false }

// add notes that a majority had reached the time wall when the monotonic clock showed mono. It returns the latest
// time that everything shown during the last CatchUpDelay confirms, or false if the history is still too short.
func (h *history) add(wall, mono int64) (reached int64, ok bool) {
	if h.isRunning {
		h.running += max(mono-h.lastMono, 0)
	}
	h.lastMono = mono
	h.isRunning = true

	skew := wall - mono
	if len(h.minutes) == 0 || !h.minutes[len(h.minutes)-1].includes(h.running, skew) {
		h.minutes = append(h.minutes, minute{began: h.running, skew: skew})
	}
	last := &h.minutes[len(h.minutes)-1]
	last.skew = min(last.skew, skew)

	// Keep the newest minute that is old enough, because it says what the clocks showed when the hour began.
	start := h.running - int64(CatchUpDelay)
	for len(h.minutes) > 1 && h.minutes[1].began <= start {
		h.minutes = h.minutes[1:]
	}
	for _, m := range h.minutes {
		skew = min(skew, m.skew)
	}
	return mono + skew, h.minutes[0].began <= start
}
