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

// A Result describes one run of a Load. The latency of a request is the time from when it was due until its
// response is complete. In an open loop, this includes the wait for a free caller.
type Result struct {
	Op      Op  `json:"operation"`
	Callers int `json:"callers"`
	// Start is when the run began. It relates the Timeline to the logs and metrics of the servers.
	Start time.Time `json:"start_time,omitzero"`
	// Partial is true if the run stopped early. The latencies then include the time that unanswered requests
	// had waited.
	Partial bool `json:"partial,omitempty"`
	// Requests counts the requests that received a response.
	Requests int64 `json:"requests"`
	// Items counts the checks, list results or written tuples in those requests.
	Items          int64   `json:"items"`
	Seconds        float64 `json:"seconds"`
	PerSecond      float64 `json:"per_second"`
	ItemsPerSecond float64 `json:"items_per_second"`
	Latency

	// First is set for lists only. It summarizes the time until the first result, or until the end
	// of an empty list.
	First        *Latency `json:"first_result,omitempty"`
	AllowedShare float64  `json:"allowed_ratio,omitempty"`
	// Overloaded counts the requests that the server rejected because of overload or a rate limit. They are
	// not included in the latencies.
	Overloaded int64 `json:"overloaded,omitempty"`

	// Offered is the requested rate of an open loop, and zero for a closed loop.
	Offered float64 `json:"offered_per_second,omitempty"`
	// Unsent counts the requests that were due but still waiting when the run ended. Their waiting time is
	// recorded as their latency.
	Unsent int64 `json:"unsent,omitempty"`
	// Behind is true if the run did not reach the requested rate.
	Behind bool `json:"below_target_rate,omitempty"`

	// Failed counts the attempts that failed. Unless the run is partial, all of them were retried.
	Failed int64 `json:"failed,omitempty"`
	// Invalid counts the checks that the server rejected as invalid. Only a user's own traffic may contain
	// such checks.
	Invalid int64 `json:"invalid,omitempty"`
	// Stall is the longest period without any response. It is set only if that period was much longer than a
	// normal request.
	Stall    *Stall     `json:"stall,omitempty"`
	Timeline []Interval `json:"timeline,omitempty"`
	// GeneratorCores is the average number of CPUs that the load generator used, or zero if unknown.
	GeneratorCores float64 `json:"generator_cores,omitempty"`
	// MachineBusy is the CPU utilization of the whole machine, from 0 to 1. It is zero if unknown.
	MachineBusy float64 `json:"machine_cpu_ratio,omitempty"`

	// sent counts the queries that received a response, not including echoes.
	sent int64
	// late counts the requests that the schedule released too late. See Load.lateAfter.
	late  int64
	costs costs
	// parts holds the result of each operation of a mixed run.
	parts []Result
	// observations holds the decisions that were sampled for verification.
	observations []Observation
	// times and firstTimes are the histograms behind Latency and First.
	times, firstTimes *hdrhistogram.Histogram
}

// Observations returns the decisions that were sampled during the run, for use with Population.Verify.
func (r *Result) Observations() []Observation { return r.observations }

// Errors returns the number of rejected requests, failed attempts and invalid checks.
func (r *Result) Errors() int64 { return r.Overloaded + r.Failed + r.Invalid }

// isEmpty reports whether the run ended before any request was due.
func (r *Result) isEmpty() bool { return r.Requests == 0 && r.Errors() == 0 && r.Max == 0 }

// successShare returns the fraction of attempts that got a valid response.
func (r *Result) successShare() float64 {
	completed := float64(r.Requests) / float64(max(r.Requests+r.Overloaded+r.Failed, 1))
	return completed * (1 - float64(r.Invalid)/float64(max(r.Items, 1)))
}

// result summarizes st for a run of a given duration.
func (st *stats) result(callers int, took time.Duration) Result {
	r := Result{
		Op:             st.op,
		Callers:        callers,
		Requests:       st.requests,
		Items:          st.items,
		Overloaded:     st.overloaded,
		Failed:         st.failed,
		Invalid:        st.invalid,
		Seconds:        took.Seconds(),
		PerSecond:      float64(st.requests) / took.Seconds(),
		ItemsPerSecond: float64(st.items) / took.Seconds(),
		Latency:        latencyOf(st.times),
		times:          st.times,
		firstTimes:     st.first,
	}
	if st.decided > 0 {
		r.AllowedShare = float64(st.allowed) / float64(st.decided)
	}
	if st.first != nil {
		first := latencyOf(st.first)
		r.First = &first
	}
	return r
}

// summarize merges the statistics of all callers into the result of a run. callers[i][k] holds the
// statistics of caller i for the k-th operation of the mix.
func (l *Load) summarize(sched *schedule, callers [][]*stats, responseTimes *timeline, isPartial bool) Result {
	took := time.Since(sched.start)
	if sched.due != nil && !isPartial {
		// The last request is due 1/rate before the planned end. If it finishes early, use the planned
		// duration, or the measured rate would be too high.
		took = max(took, time.Duration(l.dueTime(l.arrivals())))
	}

	all := newStats(l.Op, sample{})
	parts := make([]*stats, len(callers[0]))
	for i := range parts {
		parts[i] = newStats(callers[0][i].op, sample{})
		for _, c := range callers {
			parts[i].merge(c[i])
		}
	}
	unsent := sched.unsent(parts, took)
	for _, part := range parts {
		all.merge(part)
	}

	r := all.result(l.Callers, took)
	r.Start = sched.start.UTC()
	r.Partial = isPartial
	r.observations = all.sample.observations()
	r.Timeline = responseTimes.intervals(took)
	r.late = sched.late.Load()
	r.sent = all.decided

	// Report a stall only if it is more than ten times the 10th percentile latency.
	if s := responseTimes.stall.Load(); s != nil && s.Seconds*1e6 > 10*float64(all.times.ValueAtQuantile(10)) {
		r.Stall = s
	}

	for _, part := range parts {
		// Count one query for each list request. Only list operations have a time-to-first-result histogram.
		if part.first != nil {
			r.sent += part.requests
		}
	}

	if len(parts) > 1 {
		for _, part := range parts {
			result := part.result(l.Callers, took)
			result.Partial = isPartial
			r.parts = append(r.parts, result)
		}
	}

	if l.Rate > 0 {
		r.Offered = l.Rate
		r.Unsent = unsent
		r.Behind = sched.behind(unsent)
	}
	return r
}
