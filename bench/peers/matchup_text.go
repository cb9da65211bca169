package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/bench/results"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

// columns returns the names of the systems.
func (m *matchup) columns() []string {
	names := []string{pembaName}
	for _, config := range m.rival.configs {
		names = append(names, config.name)
	}
	return names
}

// markdown returns the result tables and an explanation of how to read them. Do not change the format of the
// first line or of the check rows, because the charts are drawn by parsing them.
func (m *matchup) markdown(s setting) string {
	names := m.columns()
	var b strings.Builder
	fmt.Fprintf(&b, "%s, %s tuples, %d callers, %d rounds of %s, alternating between servers. The same client calls both servers.\n"+
		"For every result, a sample of the responses matched the reference evaluator. The repeating rows reuse %d previously sent checks.\n"+
		"Configurations with long-lived caches first warm up for %g s, with checks that the unique rows never send.\n"+
		"Each cell shows requests per second / p99 latency / server and database CPU time per request. The other server's best throughput is in bold.\n"+
		"A dash replaces the p99 if there were too few requests. %s\n\n",
		m.versions, numfmt.Thousands(float64(s.peerTuples)), matchupCallers, s.rounds, s.duration, repeatedQueries, s.cacheWarmUp.Seconds(), m.rival.expiry)
	fmt.Fprintf(&b, "| | %s |\n|---|%s\n", strings.Join(names, " | "), strings.Repeat("---:|", len(names)))
	for _, r := range m.rows {
		b.WriteString(m.line(&r) + "\n")
	}
	if failures := m.failures(); failures != "" {
		fmt.Fprintf(&b, "\nA timeout or failure is not a throughput measurement, and implies no ratio. With fewer than %d callers, or on a larger\n"+
			"machine, the server might succeed.\n\n%s", matchupCallers, failures)
	}
	fmt.Fprintf(&b, "\n| Import, tuples per second | %s | %s |\n|---|---:|---:|\n%s\n\n", pembaName, m.rival.name, strings.Join(m.imports, "\n"))
	fmt.Fprintf(&b, "pemba runs with its defaults, and its cache never changes a result. The cache is disabled for `fanout`, where pemba would run\n"+
		"out of unique checks.\n"+
		"%s\n\n- PostgreSQL: `%s`, and `VACUUM ANALYZE` after the import\n- %s: `%s`\n", m.rival.notes, postgresSettings, m.rival.name, m.rival.serve)
	for _, config := range m.rival.configs[1:] {
		fmt.Fprintf(&b, "- %s: also `%s`\n", config.name, config.flags)
	}
	return b.String()
}

// line returns r as a line of the table.
func (m *matchup) line(r *matchupRow) string {
	line := "| " + r.String() + " |"
	for _, name := range m.columns() {
		line += " " + r.cell(name) + " |"
	}
	return line
}

// failures returns a Markdown list with the reason for each failure. Consecutive identical failures within a
// workload are listed once.
func (m *matchup) failures() string {
	var b strings.Builder
	for _, name := range m.columns() {
		var previous string
		for _, r := range m.rows {
			if f, ok := r.Failed[name]; ok && r.workload+f.Reason != previous {
				previous = r.workload + f.Reason
				fmt.Fprintf(&b, "- %s (%s): `%s`\n", name, &r, f.summary())
			}
		}
	}
	return b.String()
}

// cell returns the table cell of one system.
func (r *matchupRow) cell(name string) string {
	if f, ok := r.Failed[name]; ok {
		return f.Outcome
	}
	f := r.Systems[name]
	if f == nil {
		return "–"
	}
	if f == r.best() {
		return "**" + strings.Replace(f.cell(), " / ", "** / ", 1)
	}
	return f.cell()
}

// cell returns the throughput, p99 and CPU time.
func (f *figures) cell() string {
	text := results.FormatRate(f.PerSecond) + " / " + cmp.Or(formatMicros(f.P99), "–") + " / " + cmp.Or(formatMicros(f.CPU), "–")
	if f.Rejected > 0 {
		text += fmt.Sprintf(", %d rejected", f.Rejected)
	}
	return text
}
