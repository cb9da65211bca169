package benchcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

// A table is one part of a report. The terminal and the web page show the same tables.
type table struct {
	Title string
	// Header holds the column names. Each row has one cell per column.
	Header []string
	Rows   [][]cli.Text
	// Keys is the number of leading columns that identify a row. Zero means one. If a narrow terminal splits
	// the table, these columns are repeated in each part.
	Keys int
	// TextColumns is the number of leading columns that hold long texts. In a terminal, they are
	// left-aligned.
	TextColumns int
	// Notes are sentences about this measurement.
	Notes []string
	// Legend explains the columns. Only the web page shows it.
	Legend string
}

func (t *table) add(cells ...string) {
	row := make([]cli.Text, len(cells))
	for i, cell := range cells {
		row[i] = cli.Plain.Text(cell)
	}
	t.Rows = append(t.Rows, row)
}

// paint sets the style of the last row's cell in the named column.
func (t *table) paint(column string, style cli.Style) {
	cell := &t.Rows[len(t.Rows)-1][slices.Index(t.Header, column)]
	*cell = style.Text(cell.String())
}

func (t *table) note(format string, args ...any) {
	t.Notes = append(t.Notes, fmt.Sprintf(format, args...))
}

func (t *table) dropEmptyColumns() {
	for i := len(t.Header) - 1; i >= 0; i-- {
		if slices.ContainsFunc(t.Rows, func(row []cli.Text) bool { return row[i].String() != "" }) {
			continue
		}
		t.Header = slices.Delete(t.Header, i, i+1)
		for k := range t.Rows {
			t.Rows[k] = slices.Delete(t.Rows[k], i, i+1)
		}
	}
}

func (t *table) print(out io.Writer) error {
	text := cli.Table{Header: t.Header, Keys: max(t.Keys, 1), AlignRight: true, TextColumns: t.TextColumns}
	for _, row := range t.Rows {
		cli.AddRow(&text, row)
	}
	err := cmp.Or(cli.Println(out, "\n", cli.Heading.Text(t.Title)), text.Print(out))
	for _, note := range t.Notes {
		err = cmp.Or(err, cli.Println(out, note))
	}
	return err
}

// tables returns the tables of a report, without empty rows or columns.
func tables(r *bench.Report) []table {
	all := slices.Concat([]table{baselineTable(r), seriesTable(r), stepTable(r.Capacity)}, trafficTables(r))
	all = slices.DeleteFunc(all, func(t table) bool { return len(t.Rows) == 0 })
	for i := range all {
		all[i].dropEmptyColumns()
	}
	return all
}

// echoExplanation accompanies each table and chart that shows an echo.
const echoExplanation = "An echo sends the same messages to the same server, which answers without deciding anything. " +
	"It shows what gRPC and the network cost by themselves."

func hasEcho(r *bench.Report) bool {
	return slices.ContainsFunc(r.Series, func(s bench.Series) bool { return s.Op.IsEcho() })
}

// seriesTable returns a table with one row for each series. The row of a mixed series is followed by one row
// for each operation in the mix.
func seriesTable(r *bench.Report) table {
	t := table{
		Title: "Results",
		Keys:  2,
		Header: []string{
			"operation", "callers", "requests/s", "items/s", "p50", "p90", "p99", "p99.9", "max", "errors", "allowed", "first p50", "first p99", "relative rate",
		},
		Legend: "Callers send their requests at the same time. Rates are medians over the rounds, and percentiles cover the requests of all rounds. " +
			"Errors are rejected requests, failed attempts and invalid checks. Verified answers were compared with those of an independent implementation.",
	}

	for i := range r.Series {
		s := &r.Series[i]
		t.add(seriesRow(s, "")...)
		if s.Errors() > 0 {
			t.paint("errors", cli.Bad)
		}
		if s.Behind && r.Rate > 0 {
			t.paint("requests/s", cli.Caution)
		}

		for k := range s.Parts {
			t.add(seriesRow(&s.Parts[k], "of which ")...)
		}
		if notes := seriesNotes(s, r.Rate); len(notes) > 0 {
			t.note("%s: %s.", seriesName(s.Op, s.Callers), strings.Join(notes, "; "))
		}
	}

	if slices.ContainsFunc(r.Series, func(s bench.Series) bool { return s.ItemsPerSecond != s.PerSecond }) {
		t.Header[len(t.Header)-1] = "relative items/s"
		t.Legend += " Items are the checks of a batch, the results of a list, or the tuples of a write. “First” is the time to a list's first result."
	}
	if hasEcho(r) {
		t.note(echoExplanation)
	}
	if s := mainSeries(r); s.MachineBusy > 0 {
		t.note("All processes together kept this machine %s busy. The load generator used %.1f of its %d CPUs.",
			percent(s.MachineBusy), s.GeneratorCores, r.Machine.CPUs)
	}
	return t
}

// seriesRow returns the table cells for s. Cells that do not apply to s are empty.
func seriesRow(s *bench.Series, prefix string) []string {
	var items, allowed, firstP50, firstP99, ratio string
	if s.ItemsPerSecond != s.PerSecond {
		items = numfmt.Thousands(s.ItemsPerSecond)
	}
	if s.AllowedShare > 0 {
		allowed = percent(s.AllowedShare)
	}
	if s.Rounds[0].First != nil {
		firstP50, firstP99 = timeText(s.FirstP50), timeText(s.FirstP99)
	}
	if s.Against != "" {
		ratio = fmt.Sprintf("%.2f × %s", s.Ratio, s.Against)
	}
	return []string{
		prefix + string(s.Op), numfmt.Thousands(s.Callers), numfmt.Thousands(s.PerSecond), items,
		timeText(s.P50), timeText(s.P90), timeText(s.P99), timeText(s.P999), timeText(s.Max), numfmt.Thousands(s.Errors()), allowed, firstP50, firstP99, ratio,
	}
}

// seriesNotes returns remarks about s that do not fit into its table row, for example that the requested rate
// was not reached.
func seriesNotes(s *bench.Series, rate float64) (notes []string) {
	if s.Behind && rate > 0 {
		notes = append(notes, fmt.Sprintf("THE RATE OF %g/s WAS NOT REACHED in every round, and %s did not start", rate, numfmt.Count(s.Unsent, "request")))
	}
	if s.Overloaded > 0 {
		notes = append(notes, "the server rejected "+numfmt.Count(s.Overloaded, "request"))
	}
	if s.Failed > 0 {
		notes = append(notes, "the latencies include "+numfmt.Count(s.Failed, "failed attempt"))
	}
	for i, r := range s.Rounds {
		if r.Stall != nil {
			notes = append(notes, fmt.Sprintf("%s of round %d", stallText(r.Stall), i+1))
		}
	}
	if s.Verified > 0 {
		notes = append(notes, numfmt.Count(int64(s.Verified), "answer")+" verified")
	}
	return notes
}

func stallText(s *bench.Stall) string {
	return fmt.Sprintf("no response for %s at %.2f s", timeText(s.Seconds*1e6), s.At)
}

// stepTable returns a table with one row for each run of a capacity search. The table is empty if c is nil.
func stepTable(c *bench.Capacity) table {
	if c == nil {
		return table{}
	}
	t := table{
		Title:  "Search for the capacity",
		Header: []string{"offered/s", "answered/s", "callers", "p50", "p99", "max", "errors", "outcome"},
		Legend: "Each row is one run, in the order of the search. A rate must fail twice to count as too high, and the result must hold twice.",
	}
	if c.Limit != "" {
		t.note("The load generator was the limit: %s.", c.Limit)
	}
	outcomes := map[bench.Excess]string{"": "held", bench.ExcessLatency: "too slow", bench.ExcessErrors: "too many errors", bench.ExcessRate: "fell behind"}
	for _, s := range c.Steps {
		outcome := outcomes[s.Exceeded]
		if s.Partial {
			outcome = "stopped early"
		}
		t.add(numfmt.Thousands(s.Offered), numfmt.Thousands(s.PerSecond), numfmt.Thousands(s.Callers),
			timeText(s.P50), timeText(s.P99), timeText(s.Max), numfmt.Thousands(s.Overloaded+s.Failed), outcome)
		t.paint("outcome", cli.Verdict(s.Exceeded == "" && !s.Partial))
		if s.Stall != nil {
			t.note("A run at %s/s got %s.", numfmt.Thousands(s.Offered), stallText(s.Stall))
		}
	}
	return t
}

// trafficTables returns tables of the cost per permission and of the most expensive queries. It returns nil
// for a run on generated data.
func trafficTables(r *bench.Report) []table {
	traffic := r.Traffic
	if traffic == nil {
		return nil
	}

	const reads = "Reads count the lookups of tuples that a check takes without the cache."
	var all []table
	for _, s := range r.Series {
		t := table{
			Title:  "By permission: " + seriesName(s.Op, s.Callers),
			Header: []string{"permission", "checks", "allowed", "errors", "cached", "p50", "p99", "max", "mean reads", "max reads"},
			Legend: "“Cached” is the share of the checks that the server answered from its cache. " + reads,
		}
		for _, c := range s.Costs {
			t.add(c.Permission, numfmt.Thousands(c.Checks), percent(float64(c.Allowed)/float64(c.Checks)),
				numfmt.Thousands(c.Errors), percent(float64(c.Cached)/float64(c.Checks)),
				timeText(c.P50), timeText(c.P99), timeText(c.Max), fmt.Sprintf("%.1f", c.MeanReads), numfmt.Thousands(c.MaxReads))
			if c.Errors > 0 {
				t.paint("errors", cli.Bad)
				t.note("%s failed, such as %s", numfmt.Count(c.Errors, "check"), c.Error)
			}
		}
		all = append(all, t)
	}

	expensive := table{Title: "Most expensive queries", Header: []string{"query", "reads"}, Legend: reads}
	for _, e := range traffic.Expensive {
		expensive.add(e.Query, numfmt.Thousands(e.Reads))
	}

	queries := table{Title: "Queries", Header: []string{"queries", "distinct", "times sent"}}
	queries.add(numfmt.Thousands(traffic.Queries), numfmt.Thousands(traffic.Distinct), fmt.Sprintf("%.1f", traffic.Passes))
	if traffic.Passes >= 2 {
		queries.note("Repeated queries measure the server's cache, so use more of them.")
	}
	for _, warning := range r.SampleWarnings {
		queries.note("%s. A run without a fixed --rate samples all tuples.", warning)
	}
	if traffic.UnknownReads > 0 {
		queries.note("The reads of %d cached queries are missing. Explaining them needs the read scope, and stops after 10 s.", traffic.UnknownReads)
	}

	return append(all, expensive, queries)
}
