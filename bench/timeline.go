package bench

import (
	"sync/atomic"
	"time"
)

// An Interval is a part of a run.
type Interval struct {
	End       float64 `json:"end_s"` // after the start of the run
	PerSecond float64 `json:"per_second"`
	Max       int64   `json:"max_us"` // the highest latency of its answers
}

// A Stall is a time in which a request was due and no caller got an answer.
type Stall struct {
	At      float64 `json:"at_s"` // after the start of the run
	Seconds float64 `json:"seconds"`
}

// minStall is the length of the shortest stall that a Result reports.
const minStall = 50 * time.Millisecond

// timeline records when the answers of a run arrive. All callers share it.
type timeline struct {
	start    time.Time
	interval time.Duration
	buckets  [100]struct{ answered, maxLatency atomic.Int64 }
	answered atomic.Int64
	last     atomic.Int64          // time of the last answer, nanoseconds after start
	stall    atomic.Pointer[Stall] // the longest
}

// begin starts the clock for a run of a duration, 0 = unknown.
func (t *timeline) begin(start time.Time, duration time.Duration) {
	t.start, t.interval = start, max(duration/time.Duration(len(t.buckets)), 10*time.Millisecond)
}

// record adds an answer. A nil timeline ignores it.
func (t *timeline) record(due time.Time, latency time.Duration) {
	if t == nil {
		return
	}
	t.answered.Add(1)
	now := due.Sub(t.start) + latency
	if i := int(now / t.interval); i < len(t.buckets) {
		t.buckets[i].answered.Add(1)
		raise(&t.buckets[i].maxLatency, latency.Microseconds())
	}
	gap := min(latency, now-time.Duration(raise(&t.last, int64(now))))
	if longest := t.stall.Load(); gap >= minStall && (longest == nil || gap.Seconds() > longest.Seconds) {
		t.stall.Store(&Stall{At: (now - gap).Seconds(), Seconds: gap.Seconds()})
	}
}

// intervals returns the complete intervals of a run.
func (t *timeline) intervals(took time.Duration) []Interval {
	all := make([]Interval, min(int(took/t.interval), len(t.buckets)))
	for i := range all {
		b := &t.buckets[i]
		all[i] = Interval{(time.Duration(i+1) * t.interval).Seconds(), float64(b.answered.Load()) / t.interval.Seconds(), b.maxLatency.Load()}
	}
	return all
}

// raise sets a to v if v is greater, and returns the previous value.
func raise(a *atomic.Int64, v int64) int64 {
	for {
		if old := a.Load(); v <= old || a.CompareAndSwap(old, v) {
			return old
		}
	}
}
