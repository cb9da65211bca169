package benchcmd

import (
	"cmp"
	"fmt"
	"net"
	"slices"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

const (
	// busyShare is the CPU utilization, from 0 to 1, above which the report names the CPUs as the bottleneck.
	busyShare = 0.8
	// minGain is the smallest throughput ratio that counts as a gain from adding callers.
	minGain = 1.1
)

// mainSeries returns the series to describe in the summary: the fastest series for the first operation in
// --op. A partial report may lack that operation, and then its first series is used.
func mainSeries(r *bench.Report) *bench.Series {
	var best *bench.Series
	for i := range r.Series {
		if s := &r.Series[i]; s.Op == r.Op && (best == nil || s.PerSecond > best.PerSecond) {
			best = s
		}
	}
	return cmp.Or(best, &r.Series[0])
}

// callerSweep returns all series for the first operation in --op, sorted by the number of callers.
func callerSweep(r *bench.Report) []bench.Series {
	all := slices.DeleteFunc(slices.Clone(r.Series), func(s bench.Series) bool { return s.Op != r.Op })
	slices.SortStableFunc(all, func(a, b bench.Series) int { return a.Callers - b.Callers })
	return all
}

// summary returns the first sentence of a report, which states the throughput, the latency, the errors and
// the bottleneck.
func summary(r *bench.Report) string {
	s := mainSeries(r)
	rate := numfmt.Thousands(s.PerSecond) + " " + requestsName(s.Op) + " per second"
	if s.Op == bench.Batch {
		rate += " (" + numfmt.Thousands(s.ItemsPerSecond) + " checks)"
	}
	errors := "no errors"
	if n := s.Errors(); n > 0 {
		errors = numfmt.Count(n, "error")
	}
	if r.Partial {
		return fmt.Sprintf("PARTIAL RESULTS: pemba answered %s with a p50 of %s, a p99 of %s and %s before the run stopped early (%s).",
			rate, timeText(s.P50), timeText(s.P99), errors, r.StopReason)
	}
	if s.Failed > 0 && s.Failed == s.Errors() {
		errors += " (all retried)"
	}
	if r.Capacity != nil && r.Capacity.Rate > 0 {
		rate = "up to " + rate
	}
	text := fmt.Sprintf("pemba answered %s with a p50 of %s, a p99 of %s and %s; the limit was %s",
		rate, timeText(s.P50), timeText(s.P99), errors, bottleneck(r, s))
	if r.KilledAt > 0 {
		text += ", and after the leader was killed, the slowest request took " + timeText(slowestAfterKill(r))
	}
	return text + "."
}

// requestsName returns the plural noun for the requests of op.
func requestsName(op bench.Op) string {
	switch op {
	case bench.Check, bench.Merged:
		return "checks"
	case bench.Batch:
		return "batches"
	case bench.ListObjects, bench.ListSubjects:
		return "lists"
	case bench.Write:
		return "writes"
	}
	return "requests"
}

// bottleneck describes what limited the throughput of s, as far as the measurements show it.
func bottleneck(r *bench.Report, s *bench.Series) string {
	if r.Capacity != nil {
		return capacityBottleneck(r.Capacity)
	}
	sweep := callerSweep(r)
	switch {
	case float64(s.Overloaded) > 0.01*float64(s.Requests()):
		return "the server, which rejected requests because of overload or a rate limit"
	case r.Rate > 0 && (!s.Behind || s.PerSecond > 0.99*r.Rate):
		return "the requested rate"
	case s.GeneratorCores > busyShare*float64(r.Machine.CPUs):
		return "the load generator, which kept its CPUs busy"
	case s.MachineBusy > busyShare && sharesMachine(r):
		return "this machine's " + numfmt.Count(int64(r.Machine.CPUs), "CPU") + ", which the server shares with the load generator"
	case s.MachineBusy > busyShare:
		return "the load generator's machine, whose CPUs were busy"
	case len(sweep) > 1 && sweep[len(sweep)-1].PerSecond < minGain*sweep[len(sweep)-2].PerSecond:
		return "the server or the network, because more callers did not raise the rate"
	case len(sweep) > 1 || s.Callers == 1:
		return "the number of callers, each of which waits for its answer"
	}
	return fmt.Sprintf("either the server or the number of callers (--callers %d,%d shows which)", s.Callers, 4*s.Callers)
}

func capacityBottleneck(c *bench.Capacity) string {
	if c.Limit != "" {
		return "the load generator, so the server may take more"
	}
	what := map[bench.Excess]string{
		bench.ExcessLatency: "whose p99 exceeded " + c.P99.String(),
		bench.ExcessErrors:  "which had too many errors",
		bench.ExcessRate:    "which fell behind",
	}[c.Exceeded]
	if c.Rate == 0 {
		return "the server, " + what + " even at this rate, so no rate held"
	}
	return fmt.Sprintf("the server, %s at %s per second", what, numfmt.Thousands(c.FailedRate))
}

// sharesMachine reports whether a server runs on the machine of the load generator.
func sharesMachine(r *bench.Report) bool {
	return slices.ContainsFunc(r.Addrs, func(addr string) bool {
		host, _, _ := net.SplitHostPort(addr) // an invalid address yields "", which counts as remote
		return host == "localhost" || net.ParseIP(host).IsLoopback()
	})
}

// slowestAfterKill returns the highest latency after the leader was killed, in microseconds.
func slowestAfterKill(r *bench.Report) float64 {
	run := &mainSeries(r).Rounds[0]
	var before, after int64
	for _, i := range run.Timeline {
		if i.End > r.KilledAt {
			after = max(after, i.Max)
		} else {
			before = max(before, i.Max)
		}
	}
	// The timeline omits requests that finished after the planned duration, but run.Max includes them. If
	// run.Max exceeds every latency before the kill, the slowest request came after it. Allow 1% for rounding
	// in the latency histogram.
	if float64(run.Max) > 1.01*float64(before) {
		after = max(after, run.Max)
	}
	return float64(after)
}

func percent(share float64) string { return fmt.Sprintf("%.0f %%", 100*share) }

// timeText formats a duration that is given in microseconds. The unit is always the millisecond, so
// that the figures of a column can be compared at a glance.
func timeText[N int64 | float64](us N) string {
	switch ms := float64(us) / 1000; {
	case ms < 10:
		return fmt.Sprintf("%.2f ms", ms)
	case ms < 100:
		return fmt.Sprintf("%.1f ms", ms)
	default:
		return numfmt.Thousands(ms) + " ms"
	}
}

// seriesName names a series in a note or a chart.
func seriesName(op bench.Op, callers int) string {
	return string(op) + ", " + numfmt.Count(int64(callers), "caller")
}
