package benchcmd

import (
	"cmp"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/pemba-authz/pemba/bench"
)

// printSteps prints a table with one row for each run of a capacity search.
func printSteps(out io.Writer, c *bench.Capacity) {
	fmt.Fprintln(out)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "offered/s\tanswered/s\tcallers\tp50\tp99\tmax\terrors\texceeded\t")
	for _, s := range c.Steps {
		fmt.Fprintf(w, "%.0f\t%.0f\t%d\t%s\t%s\t%s\t%d\t%s\t\n", s.Offered, s.PerSecond, s.Callers,
			timeText(float64(s.P50)), timeText(float64(s.P99)), timeText(float64(s.Max)), s.Refused+s.Failed, cmp.Or(s.Exceeded, "-"))
	}
	_ = w.Flush()
}

func stallText(s *bench.Stall) string {
	return fmt.Sprintf("stall: no answer for %s at %.2f s", timeText(s.Seconds*1e6), s.At)
}

// conclusions returns the results of --p99 and --kill-leader as sentences.
func conclusions(report *bench.Report) (lines []string) {
	if report.KilledAt > 0 {
		r := &report.Series[0].Rounds[0]
		slowest := int64(0)
		for _, i := range r.Timeline {
			if i.End > report.KilledAt {
				slowest = max(slowest, i.Max)
			}
		}
		lines = append(lines, fmt.Sprintf("failover: the leader was killed at %.2f s; after that, the slowest request took %s; %d attempts failed and were repeated",
			report.KilledAt, timeText(float64(slowest)), r.Failed))
	}
	c := report.Capacity
	if c == nil {
		return lines
	}
	for _, s := range c.Steps {
		if s.Stall != nil {
			lines = append(lines, fmt.Sprintf("%s of a run at %.0f/s", stallText(s.Stall), s.Offered))
		}
	}
	if c.Rate > 0 {
		lines = append(lines, fmt.Sprintf("capacity: %.0f requests/s with a p99 of at most %s", c.Rate, c.P99))
	} else {
		lines = append(lines, fmt.Sprintf("capacity: no rate held a p99 of %s", c.P99))
	}
	// The memory of a server is known only if this process has started it on the same machine.
	sharesMachine := report.Installed != nil && report.Installed.MemoryAfter > 0
	if c.Limit != "" {
		lines = append(lines, "THE LOAD GENERATOR WAS THE LIMIT: "+c.Limit)
	} else if sharesMachine {
		cores := c.Best.Rounds[0].GeneratorCores
		lines = append(lines, fmt.Sprintf("the load generator used %.1f of the %d processors that it shares with the servers", cores, report.Machine.CPUs))
	}
	return lines
}
