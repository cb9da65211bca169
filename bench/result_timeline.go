package bench

import (
	"sync/atomic"
	"time"
)

// An Interval describes one slice of a run's duration.
type Interval struct {
	// End is when the interval ended, in seconds after the start of the run.
	End       float64 `json:"end_seconds"`
	PerSecond float64 `json:"per_second"`
	// P99 and Max describe the latency of the responses in the interval, in microseconds. P99 may be up to
	// 3 % too high.
	P99 int64 `json:"p99_us"`
	Max int64 `json:"max_us"`
}

// A Stall is a period in which a request was due but no caller received a response.
type Stall struct {
	// At is when the stall began, in seconds after the start of the run.
	At      float64 `json:"start_seconds"`
	Seconds float64 `json:"seconds"`
}

// minStall is the length of the shortest stall that a Result reports.
const minStall = 50 * time.Millisecond

// A timeline records when the responses of a run arrive. All callers share it.
type timeline struct {
	start    time.Time
	interval time.Duration
	buckets  [100]struct {
		responses  progressMeter
		maxLatency atomic.Int64
	}
	progress progressMeter
	last     atomic.Int64          // time of the last response, in nanoseconds after start
	stall    atomic.Pointer[Stall] // the longest stall so far
}

// begin starts the clock for a run. duration is the planned length of the run, or zero if unknown.
func (t *timeline) begin(start time.Time, duration time.Duration) {
	t.start = start
	t.interval = max(duration/time.Duration(len(t.buckets)), 10*time.Millisecond)
}

// record adds a response.
func (t *timeline) record(due time.Time, latency time.Duration) {
	t.progress.record(latency)
	now := due.Sub(t.start) + latency
	if i := int(now / t.interval); i < len(t.buckets) {
		t.buckets[i].responses.record(latency)
		storeMax(&t.buckets[i].maxLatency, latency.Microseconds())
	}
	// Check whether this response ends a stall. The gap began at the previous response or when this request
	// became due, whichever is later.
	previous := time.Duration(storeMax(&t.last, int64(now)))
	gap := min(latency, now-previous)
	if longest := t.stall.Load(); gap >= minStall && (longest == nil || gap.Seconds() > longest.Seconds) {
		t.stall.Store(&Stall{At: (now - gap).Seconds(), Seconds: gap.Seconds()})
	}
}

// intervals returns the complete intervals of a run. It empties the buckets, so call it only once.
func (t *timeline) intervals(took time.Duration) []Interval {
	all := make([]Interval, min(int(took/t.interval), len(t.buckets)))
	for i := range all {
		b := &t.buckets[i]
		responses := b.responses.take(t.interval)
		all[i] = Interval{
			End:       (time.Duration(i+1) * t.interval).Seconds(),
			PerSecond: responses.PerSecond,
			P99:       min(responses.P99, b.maxLatency.Load()),
			Max:       b.maxLatency.Load(),
		}
	}
	return all
}

// storeMax sets a to v if v is greater, and returns the previous value.
func storeMax(a *atomic.Int64, v int64) int64 {
	for {
		if old := a.Load(); v <= old || a.CompareAndSwap(old, v) {
			return old
		}
	}
}
