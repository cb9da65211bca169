package benchcmd

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

// printReport prints the report as a table or as JSON, and writes it to the files of --out and
// --html. It attempts all three outputs even if one of them fails.
func printReport(stdio *cli.IO, o *benchOptions, report *bench.Report) error {
	var outErr, pageErr error
	if o.out != "" {
		outErr = writeJSON(o.out, report)
	}
	if o.html != "" {
		pageErr = writePage(o.html, report)
	}
	if stdio.JSON {
		return cmp.Or(cli.PrintJSON(stdio.Out, report), outErr, pageErr)
	}
	return cmp.Or(printText(stdio.Out, report), outErr, pageErr)
}

func writeJSON(file string, report *bench.Report) error {
	data, err := json.MarshalIndent(report, "", "  ")
	if err != nil {
		return err
	}
	return cli.ReplaceFile(file, string(data)+"\n")
}

func printText(out io.Writer, report *bench.Report) error {
	if len(report.Series) == 0 {
		return nil
	}
	if err := printSeries(out, report.Series); err != nil {
		return err
	}
	for i := range report.Series {
		if note := seriesNote(&report.Series[i], report.Rate); note != "" {
			fmt.Fprintln(out, note)
		}
	}
	if report.Traffic != nil {
		printTraffic(out, report)
	}
	if report.Capacity != nil {
		printSteps(out, report.Capacity)
	}
	if lines := conclusions(report); len(lines) > 0 {
		fmt.Fprintf(out, "\n%s\n", strings.Join(lines, "\n"))
	}
	return nil
}

// printSeries prints a table with one row for each series. A mixed series is followed by one row for
// each of its operations.
func printSeries(out io.Writer, all []bench.Series) error {
	hasLists, hasRatios := false, false
	for _, s := range all {
		for _, part := range append([]bench.Series{s}, s.Parts...) {
			hasLists = hasLists || part.Rounds[0].First != nil
		}
		hasRatios = hasRatios || s.Against != ""
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	header := "operation\tcallers\trequests/s\titems/s\tp50\tp90\tp99\tp99.9\tmax\tallowed\t"
	if hasLists {
		header += "first p50\tfirst p99\t"
	}
	if hasRatios {
		header += "ratio\tp99 ratio\t"
	}
	fmt.Fprintln(w, header)
	for i := range all {
		printSeriesRow(w, &all[i], "", hasLists, hasRatios)
		for k := range all[i].Parts {
			printSeriesRow(w, &all[i].Parts[k], "of it ", hasLists, hasRatios)
		}
	}
	return w.Flush()
}

// printSeriesRow prints one row of the table. hasLists adds the columns for the time to the first
// result of a list, and hasRatios adds those that compare the series with another one.
func printSeriesRow(w io.Writer, s *bench.Series, prefix string, hasLists, hasRatios bool) {
	allowed := ""
	if s.AllowedShare > 0 {
		allowed = fmt.Sprintf("%.0f %%", 100*s.AllowedShare)
	}
	fmt.Fprintf(w, "%s%s\t%d\t%.0f\t%.0f\t%s\t%s\t%s\t%s\t%s\t%s\t", prefix, s.Op, s.Callers, s.PerSecond, s.ItemsPerSecond,
		timeText(s.P50), timeText(s.P90), timeText(s.P99), timeText(s.P999), timeText(s.Max), allowed)
	switch {
	case hasLists && s.Rounds[0].First != nil:
		fmt.Fprintf(w, "%s\t%s\t", timeText(s.FirstP50), timeText(s.FirstP99))
	case hasLists:
		fmt.Fprint(w, "\t\t")
	}
	switch {
	case hasRatios && s.Against != "":
		fmt.Fprintf(w, "%.2f\t%.2f\t", s.Ratio, s.P99Ratio)
	case hasRatios:
		fmt.Fprint(w, "\t\t")
	}
	fmt.Fprintln(w)
}

// timeText formats a duration that is given in microseconds.
func timeText(us float64) string {
	if us < 10_000 {
		return fmt.Sprintf("%.0f µs", us)
	}
	return fmt.Sprintf("%.1f ms", us/1000)
}

// seriesNote returns a line about what the table does not show, such as a rate that was not reached
// or refused requests. It returns "" if there is nothing to add.
func seriesNote(s *bench.Series, rate float64) string {
	var notes []string
	if s.Behind && rate > 0 {
		note := fmt.Sprintf("THE RATE OF %g/s WAS NOT REACHED: the server answered %.0f/s", rate, s.PerSecond)
		if s.Unsent > 1 {
			note += fmt.Sprintf(", and %d requests did not start", s.Unsent)
		}
		notes = append(notes, note)
	}
	if s.Refused > 0 {
		notes = append(notes, fmt.Sprintf("the server refused %d requests because of overload", s.Refused))
	}
	for i, r := range s.Rounds {
		if r.Stall != nil {
			notes = append(notes, fmt.Sprintf("%s of round %d", stallText(r.Stall), i+1))
		}
	}
	if s.Verified > 0 {
		notes = append(notes, fmt.Sprintf("%d answers verified", s.Verified))
	}
	if len(notes) == 0 {
		return ""
	}
	return fmt.Sprintf("%s, %d callers: %s", s.Op, s.Callers, strings.Join(notes, "; "))
}
