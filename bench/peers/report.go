package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/workload"
)

// report holds the results of a run and its conditions.
type report struct {
	Time        time.Time     `json:"time"`
	Commit      string        `json:"commit"`
	Machine     bench.Machine `json:"machine"`
	Population  workload.Plan `json:"population"`
	Consistency consistency   `json:"consistency"`
	Connections int           `json:"connections"`
	// Seconds is the duration of one run.
	Seconds float64 `json:"seconds"`
	Rounds  int     `json:"rounds"`
	// Systems has an entry for each system that took part.
	Systems map[string]*installation `json:"systems"`
	// Agreed counts the checks and lists for which all systems returned the same result.
	Agreed int   `json:"agreed"`
	Rows   []row `json:"rows"`
}

// An installation describes a server and how long it took to import the population.
type installation struct {
	Address   string  `json:"address"`
	Seconds   float64 `json:"import_seconds"`
	PerSecond float64 `json:"imported_per_second"`
}

// figureRows are the rows of a table. A cell is empty if there is no value.
var figureRows = []struct {
	name string
	text func(*figures) string
}{
	{"requests/s", func(f *figures) string { return formatCount(f.PerSecond) }},
	{"items/s", func(f *figures) string { return formatCount(f.itemRate()) }},
	{"requests", func(f *figures) string { return formatCount(float64(f.Requests)) }},
	{"first result p50", func(f *figures) string { return formatMicros(f.FirstP50) }},
	{"p50", func(f *figures) string { return formatMicros(f.P50) }},
	{"p95", func(f *figures) string { return formatMicros(f.P95) }},
	{"p99", func(f *figures) string { return formatMicros(f.P99) }},
	{"p99.9", func(f *figures) string { return formatMicros(f.P999) }},
	{"CPU a request", func(f *figures) string { return formatMicros(f.CPU) }},
	{"allowed", func(f *figures) string { return formatPercent(f.Allowed) }},
	{"rejected", func(f *figures) string { return formatCount(float64(f.Rejected)) }},
}

// itemRate returns the number of items per second. It returns 0 if that would only repeat the request rate.
func (f *figures) itemRate() float64 {
	if f.Items == f.PerSecond {
		return 0
	}
	return f.Items
}

// formatCount formats a count or a rate. Zero gives an empty cell.
func formatCount(n float64) string {
	if n == 0 {
		return ""
	}
	if n < 10 {
		return fmt.Sprintf("%.2g", n)
	}
	return fmt.Sprintf("%.0f", n)
}

// formatMicros formats microseconds.
func formatMicros(us float64) string {
	switch {
	case us == 0:
		return ""
	case us >= 59_900_000: // the maximum of the histograms
		return "a minute or more"
	case us < 10_000:
		return fmt.Sprintf("%.0f µs", us)
	case us < 10_000_000:
		return fmt.Sprintf("%.1f ms", us/1000)
	}
	return fmt.Sprintf("%.1f s", us/1e6)
}

func formatPercent(share float64) string {
	if share == 0 {
		return ""
	}
	return fmt.Sprintf("%.0f %%", 100*share)
}

// cells returns the text of one figure for each system, or nil if no system has the figure.
func (r *row) cells(text func(*figures) string) []string {
	cells := make([]string, len(systemNames))
	hasText := false
	for i, name := range systemNames {
		if f := r.Systems[name]; f != nil {
			cells[i] = text(f)
			hasText = hasText || cells[i] != ""
		}
	}
	if !hasText {
		return nil
	}
	return cells
}

// print writes the tables.
func (r *report) print(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	header := func(title string) { fmt.Fprintf(w, "%s\t%s\t\n", title, strings.Join(systemNames, "\t")) }
	header("import")
	line := func(name string, cells []string) { fmt.Fprintf(w, "%s\t%s\t\n", name, strings.Join(cells, "\t")) }
	line("tuples/s", r.imported())
	for i := range r.Rows {
		header(r.Rows[i].point.String())
		r.Rows[i].eachLine(line)
	}
	return w.Flush()
}

// imported returns the import rate of each system as a row of cells.
func (r *report) imported() []string {
	cells := make([]string, len(systemNames))
	for i, name := range systemNames {
		if s := r.Systems[name]; s != nil {
			cells[i] = formatCount(s.PerSecond)
		}
	}
	return cells
}

// eachLine calls the function line for each line of the row's table. There is one line per measured figure,
// and one per failed system.
func (r *row) eachLine(line func(name string, cells []string)) {
	for _, f := range figureRows {
		if cells := r.cells(f.text); cells != nil {
			line(f.name, cells)
		}
	}
	for i, name := range systemNames {
		if f, ok := r.Failed[name]; ok {
			cells := make([]string, len(systemNames))
			cells[i] = f.Reason
			line("failed", cells)
		}
	}
}

// writeJSON writes the report to a file.
func (r *report) writeJSON(name string) error {
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(name, append(data, '\n'), 0o644)
}
