package bench

import (
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Latency summarizes the latencies of a run, in microseconds.
type Latency struct {
	Mean float64 `json:"mean_us"`
	P50  int64   `json:"p50_us"`
	P90  int64   `json:"p90_us"`
	P99  int64   `json:"p99_us"`
	P999 int64   `json:"p999_us"`
	Max  int64   `json:"max_us"`
}

func latencyOf(h *hdrhistogram.Histogram) Latency {
	return Latency{
		Mean: h.Mean(),
		P50:  h.ValueAtQuantile(50),
		P90:  h.ValueAtQuantile(90),
		P99:  h.ValueAtQuantile(99),
		P999: h.ValueAtQuantile(99.9),
		Max:  h.Max(),
	}
}

// Result is the result of one run of a Load. Latency is the time from when a request
// was due to the end of its answer. In an open loop it includes waiting for a free
// caller.
type Result struct {
	Op             Op      `json:"op"`
	Callers        int     `json:"callers"`
	Requests       int64   `json:"requests"` // answered requests
	Items          int64   `json:"items"`    // checks, results of lists, or written tuples
	Seconds        float64 `json:"seconds"`
	PerSecond      float64 `json:"per_second"`
	ItemsPerSecond float64 `json:"items_per_second"`
	Latency

	First        *Latency `json:"first_result,omitempty"` // lists only: time to the first result, or to the end of an empty list
	AllowedShare float64  `json:"allowed_share,omitempty"`
	Refused      int64    `json:"refused,omitempty"` // refused for lack of capacity; not part of the latencies

	Offered float64 `json:"offered_per_second,omitempty"` // open loop only
	Unsent  int64   `json:"unsent,omitempty"`             // not started before the end; their waiting times are part of the latencies
	Behind  bool    `json:"behind,omitempty"`             // the requested rate was not reached

	Failed         int64      `json:"failed,omitempty"` // attempts that Load.Retry repeated
	Stall          *Stall     `json:"stall,omitempty"`  // the longest, if it is much longer than a request takes
	Timeline       []Interval `json:"timeline,omitempty"`
	GeneratorCores float64    `json:"generator_cores,omitempty"` // processors that this process kept busy; 0 = unknown

	asked   int64 // questions, without those of echoes
	late    int64 // see schedule.late
	costs   costs
	parts   []Result   // of a mixed run, by operation
	answers []Answered // sampled
	times   *hdrhistogram.Histogram
}

// Answers returns the sampled answers, for Population.Verify.
func (r *Result) Answers() []Answered { return r.answers }

// result summarizes t for a run of a given duration.
func (t *stats) result(callers int, took time.Duration) Result {
	r := Result{
		Op: t.op, Callers: callers,
		Requests: t.requests, Items: t.items, Refused: t.refused, Failed: t.failed,
		Seconds:        took.Seconds(),
		PerSecond:      float64(t.requests) / took.Seconds(),
		ItemsPerSecond: float64(t.items) / took.Seconds(),
		Latency:        latencyOf(t.times),
		times:          t.times,
	}
	if t.decided > 0 {
		r.AllowedShare = float64(t.allowed) / float64(t.decided)
	}
	if t.first != nil {
		first := latencyOf(t.first)
		r.First = &first
	}
	return r
}

// summarize merges the stats of all callers into the result of a run. Each caller
// has one tally per part.
func (l *Load) summarize(p *schedule, callers [][]*stats, line *timeline) Result {
	took := time.Since(p.start)
	if p.due != nil {
		// The last request is due before the end of its interval.
		took = max(took, time.Duration(l.at(l.arrivals())))
	}
	all := newStats(l.Op, sample{})
	parts := make([]*stats, len(callers[0]))
	for i := range parts {
		parts[i] = newStats(callers[0][i].op, sample{})
		for _, c := range callers {
			parts[i].merge(c[i])
		}
		all.merge(parts[i])
	}
	unsent := p.unsent(all)
	r := all.result(l.Callers, took)
	r.answers = all.sample.answers()
	r.Timeline, r.late, r.asked = line.intervals(took), p.late.Load(), all.decided
	if s := line.stall.Load(); s != nil && s.Seconds*1e6 > 10*float64(all.times.ValueAtQuantile(10)) {
		r.Stall = s
	}
	for _, part := range parts {
		if part.first != nil { // a list
			r.asked += part.requests
		}
	}
	if len(parts) > 1 {
		for _, part := range parts {
			r.parts = append(r.parts, part.result(l.Callers, took))
		}
	}
	if l.Rate > 0 {
		r.Offered, r.Unsent, r.Behind = l.Rate, unsent, p.behind(unsent)
	}
	return r
}
