package benchcmd

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/test/harness"
)

// series returns a series of three equal rounds that last one second.
func series(op bench.Op, callers int, rate float64) bench.Series {
	r := bench.Result{
		Op: op, Callers: callers, Requests: int64(rate), Items: int64(rate), Seconds: 1, PerSecond: rate, ItemsPerSecond: rate,
		Latency:  bench.Latency{P50: 120, P90: 300, P99: 9990, P999: 10_000, Max: 255_000},
		Timeline: []bench.Interval{{End: 0.5, PerSecond: rate, Max: 400}, {End: 1, PerSecond: rate, Max: 255_000}},
	}
	s := bench.Summarize([]bench.Result{r, r, r})
	// These rounds have no histograms to take the latencies from.
	s.P50, s.P90, s.P99, s.P999, s.Max = 120, 300, 9990, 10_000, 255_000
	return s
}

func reportOf(all ...bench.Series) *bench.Report {
	return &bench.Report{Op: bench.Check, Addrs: []string{"10.0.0.1:50051"}, Machine: bench.Machine{CPUs: 4}, Series: all}
}

func TestSummary_HasRateLatencyErrorsAndLimit(t *testing.T) {
	r := reportOf(series(bench.Echo, 8, 9000), series(bench.Check, 8, 5000))
	r.Rate, r.KilledAt, r.Series[1].Failed = 5000, 0.6, 3
	const want = "pemba answered 5,000 checks per second with a p50 of 0.12 ms, a p99 of 9.99 ms and 3 errors (all retried); the limit was the requested rate, " +
		"and after the leader was killed, the slowest request took 255 ms."
	if got := summary(r); got != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestLimit_SaysOnlyWhatTheMeasurementsShow(t *testing.T) {
	capacity := func(rate float64, generator string) *bench.Capacity {
		return &bench.Capacity{Bound: bench.Bound{P99: time.Millisecond}, Rate: rate, FailedRate: 5200, Exceeded: bench.ExcessLatency, Limit: generator}
	}
	for want, change := range map[string]func(*bench.Report, *bench.Series){
		"either the server or the number":    func(r *bench.Report, s *bench.Series) { r.Rate, s.Behind = 9000, true },
		"the server, which rejected":         func(r *bench.Report, s *bench.Series) { r.Rate, s.Overloaded = 5000, 1000 },
		"the load generator, which":          func(_ *bench.Report, s *bench.Series) { s.GeneratorCores, s.MachineBusy = 3.9, 1 },
		"the load generator's machine":       func(_ *bench.Report, s *bench.Series) { s.MachineBusy = 0.9 },
		"this machine's 4 CPUs":              func(r *bench.Report, s *bench.Series) { r.Addrs[0], s.MachineBusy = "127.0.0.1:1", 0.9 },
		"the server or the network":          func(r *bench.Report, _ *bench.Series) { r.Series = append(r.Series, series(bench.Check, 2, 4900)) },
		"the number of callers":              func(r *bench.Report, _ *bench.Series) { r.Series = append(r.Series, series(bench.Check, 2, 2000)) },
		"the server, whose p99 exceeded 1ms": func(r *bench.Report, _ *bench.Series) { r.Capacity = capacity(5000, "") },
		"the load generator, so the server":  func(r *bench.Report, _ *bench.Series) { r.Capacity = capacity(5000, "it was late") },
	} {
		r := reportOf(series(bench.Check, 8, 5000))
		change(r, &r.Series[0])
		if got := bottleneck(r, mainSeries(r)); !strings.HasPrefix(got, want) {
			t.Errorf("got the limit %q, want %q", got, want)
		}
	}
}

func TestPrintText_LeavesOutEmptyColumns(t *testing.T) {
	r := reportOf(series(bench.Echo, 8, 1000), series(bench.Check, 8, 700))
	r.Summary, r.Rate = "The summary.", 1000
	check := &r.Series[1]
	check.Against, check.Ratio, check.Behind, check.Unsent = bench.Echo, 0.7, true, 300
	var out strings.Builder
	harness.NoError(t, printText(&out, r))
	var got []string
	for line := range strings.Lines(out.String()) {
		got = append(got, strings.Join(strings.Fields(line), " "))
	}
	want := []string{
		"The summary.", "", "Results",
		"operation callers requests/s p50 p90 p99 p99.9 max errors relative rate",
		"echo 8 1,000 0.12 ms 0.30 ms 9.99 ms 10.0 ms 255 ms 0",
		"check 8 700 0.12 ms 0.30 ms 9.99 ms 10.0 ms 255 ms 0 0.70 × echo",
		"check, 8 callers: THE RATE OF 1000/s WAS NOT REACHED in every round, and 300 requests did not start.",
		echoExplanation,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("text (-want +got):\n%s", diff)
	}
}

func TestWritePage_HasAtMostFourChartsAndLatencyAgainstRateOnlyForASweep(t *testing.T) {
	check := series(bench.Check, 8, 5000)
	search, failover := reportOf(check), reportOf(check)
	search.Capacity = &bench.Capacity{Bound: bench.Bound{P99: time.Second}, Rate: 5000, Best: check, Steps: []bench.Step{{Result: check.Rounds[0]}}}
	failover.KilledAt = 0.6
	for name, c := range map[string]struct {
		report  *bench.Report
		isSweep bool
		want    string
	}{
		"operations": {reportOf(series(bench.Echo, 8, 9000), check, series(bench.Batch, 8, 900), series(bench.Write, 8, 0)), false, "without deciding anything"},
		"callers":    {reportOf(series(bench.Check, 1, 900), check), true, ">8 callers<"},
		"capacity":   {search, true, "capacity: 5,000"},
		"failover":   {failover, false, "leader killed"},
	} {
		c.report.Summary = "The <summary>."
		file := filepath.Join(t.TempDir(), "page.html")
		harness.NoError(t, writePage(file, c.report))
		data, err := os.ReadFile(file)
		harness.NoError(t, err)
		page := string(data)
		if n := strings.Count(page, "<svg"); n < 1 || n > 4 {
			t.Errorf("%s: got %d charts, want 1 to 4", name, n)
		}
		if got := strings.Contains(page, "How does latency grow with the rate?"); got != c.isSweep {
			t.Errorf("%s: latency against rate is drawn: %t, want %t", name, got, c.isSweep)
		}
		for _, want := range []string{"<body>\n<h1>The &lt;summary&gt;.</h1>", "<td>5,000</td>", c.want} {
			if !strings.Contains(page, want) {
				t.Errorf("%s: the page lacks %q", name, want)
			}
		}
		if found := regexp.MustCompile(`NaN|Inf|src=|href=`).FindString(page); found != "" {
			t.Errorf("%s: the page has %q, want only finite numbers and no other files", name, found)
		}
	}
}

func TestBaseline_FailsOnlyIfAMeasuredOperationIsWorse(t *testing.T) {
	before := reportOf(series(bench.Echo, 8, 9000), series(bench.Check, 8, 5000))
	oneRound := bench.Summarize(series(bench.Check, 8, 5000).Rounds[:1])
	var failing []bench.Result
	for _, rate := range []float64{5000, 100, 250} {
		failing = append(failing, series(bench.Check, 8, rate).Rounds[0])
	}

	easier := reportOf(series(bench.Check, 8, 6000))
	easier.Consistency = "any"
	lowerRate := reportOf(series(bench.Check, 8, 1000))
	lowerRate.Rate = 1000
	stalled := series(bench.Check, 8, 5000)
	stalled.Rounds[1].Stall = &bench.Stall{Seconds: 0.5}

	mixed := func(writes bench.Series) bench.Series {
		s := series(bench.Mixed, 8, 5000)
		s.Parts = []bench.Series{series(bench.Check, 8, 4990), writes}
		return s
	}
	before.Series = append(before.Series, mixed(series(bench.Write, 8, 10)))
	slowWrites := series(bench.Write, 8, 10)
	slowWrites.P50 *= 2
	for i := range slowWrites.Rounds {
		slowWrites.Rounds[i].P50 *= 2
	}
	noWrites := bench.Series{Op: bench.Write, Rounds: make([]bench.Result, 3)}

	for _, c := range []struct {
		now    *bench.Report
		status cli.ExitStatus
		want   string
	}{
		{reportOf(series(bench.Check, 8, 4000)), cli.ExitNo, "This run is WORSE than the baseline: requests/s of check changed by -20.0 %"},
		{reportOf(series(bench.Check, 8, 6000)), cli.ExitOK, "This run is better"},
		{reportOf(series(bench.Check, 8, 4900)), cli.ExitOK, "No difference from the baseline exceeds both"},
		{reportOf(series(bench.Echo, 8, 100), series(bench.Check, 8, 5000)), cli.ExitOK, "No difference from the baseline exceeds the noise"},
		{reportOf(oneRound), cli.ExitInconclusive, "The comparison with the baseline is inconclusive"},
		{reportOf(bench.Summarize(failing)), cli.ExitInconclusive, "The comparison with the baseline is inconclusive: requests/s of check changed by -95.0 %"},
		{lowerRate, cli.ExitInconclusive, "The comparison with the baseline is inconclusive: the runs differ in rate"},
		{reportOf(stalled), cli.ExitInconclusive, "The comparison with the baseline is inconclusive: check stalled"},
		{reportOf(mixed(series(bench.Write, 8, 7))), cli.ExitOK, "No difference"},
		{reportOf(mixed(slowWrites)), cli.ExitNo, "This run is WORSE than the baseline: p50 of write (in mixed)"},
		{reportOf(mixed(noWrites)), cli.ExitInconclusive, "The comparison with the baseline is inconclusive: both runs need at least 3 rounds of write"},
		{easier, cli.ExitInconclusive, "The comparison with the baseline is inconclusive: the runs differ in consistency"},
	} {
		c.now.Changes = c.now.Compare(before, 0.05)
		c.now.ChangedConditions = c.now.Differences(before)
		var status cli.ExitStatus
		errors.As(baselineStatus(c.now), &status)
		if got := baselineSummary(c.now); status != c.status || !strings.HasPrefix(got, c.want) {
			t.Errorf("got the status %d and %q, want %d and %q", status, got, c.status, c.want)
		}
	}
}

// A measurement may have taken hours, so one unwritable file must not lose it.
func TestPrintReport_WritesTheOtherOutputsIfOneFails(t *testing.T) {
	dir := t.TempDir()
	o := &benchOptions{out: filepath.Join(dir, "missing", "report.json"), html: filepath.Join(dir, "report.html")}
	var out strings.Builder
	if err := printReport(&cli.IO{Out: &out, JSON: true}, o, reportOf(series(bench.Check, 8, 5000))); err == nil {
		t.Errorf("got no error, want one for %s", o.out)
	}
	if _, err := os.Stat(o.html); err != nil {
		t.Errorf("got the error %q, want the page to exist", err)
	}
	if !strings.HasPrefix(out.String(), "{") {
		t.Errorf("got the output %q, want the report in JSON", out.String())
	}
}
