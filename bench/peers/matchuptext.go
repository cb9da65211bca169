package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/chart"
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

// markdown returns the result tables together with an explanation of how to read them.
func (m *matchup) markdown(s setting) string {
	names := m.columns()
	var b strings.Builder
	fmt.Fprintf(&b, "%s, %s tuples, %d callers, %d rounds of %s in turns. The same client calls both servers.\n"+
		"In every cell with figures, a sample of the answers agrees with the reference. Repeating questions are %d that were asked before.\n"+
		"A cell has requests per second, p99, and the processor time of server and database for a request. The other server's best rate is bold.\n"+
		"A dash replaces the p99 if there were too few requests to know it. %s\n\n",
		m.versions, numfmt.Thousands(float64(s.peerTuples)), matchupCallers, s.rounds, s.duration, repeatedQuestions, m.rival.expiry)
	fmt.Fprintf(&b, "| | %s |\n|---|%s\n", strings.Join(names, " | "), strings.Repeat("---:|", len(names)))
	for _, r := range m.rows {
		b.WriteString(m.line(&r) + "\n")
	}
	if failures := m.failures(); failures != "" {
		fmt.Fprintf(&b, "\nA cell with words has no rate, so no ratio follows from it. With fewer than %d callers, or on a larger\n"+
			"machine, the server may well answer.\n\n%s", matchupCallers, failures)
	}
	fmt.Fprintf(&b, "\n| imported tuples per second | %s | %s |\n|---|---:|---:|\n%s\n\n", pembaName, m.rival.name, strings.Join(m.imports, "\n"))
	fmt.Fprintf(&b, "pemba runs with its defaults, and its cache never changes an answer. In `fanout`, that cache is off, because pemba would run\n"+
		"out of unique questions.\n"+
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

// failures returns a Markdown list with the reason for each failure. It omits what only repeats an earlier row.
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

// cell returns the throughput, p99 and processor time.
func (f *figures) cell() string {
	text := formatRate(f.PerSecond) + " / " + cmp.Or(formatMicros(f.P99), "–") + " / " + cmp.Or(formatMicros(f.CPU), "–")
	if f.Refused > 0 {
		text += fmt.Sprintf(", %d refused", f.Refused)
	}
	return text
}

// rivalOutcome says in words why no configuration of the rival has figures. It describes the one that got furthest.
func (r *matchupRow) rivalOutcome() string {
	for _, outcome := range []string{outcomeColdCache, outcomeTimedOut} {
		for _, f := range r.Failed {
			if f.Outcome == outcome {
				return outcome
			}
		}
	}
	return outcomeFailed
}

// timeoutNote returns a line that says what a timeout in the chart means, or "" if the chart has none.
func (m *matchup) timeoutNote() string {
	for _, r := range m.rows {
		if r.Op == bench.Check && r.best() == nil && r.rivalOutcome() == outcomeTimedOut {
			return fmt.Sprintf("\"Timed out\" means that a check took over %g seconds, with %d callers at once.\n", rivalTimeout.Seconds(), matchupCallers)
		}
	}
	return ""
}

// chart returns the README's chart of checks per second, and a text alternative for it.
func (m *matchup) chart() (svg, text string) {
	var groups []chart.Group
	for _, r := range m.rows {
		if r.Op != bench.Check {
			continue
		}
		g := chart.Group{Name: r.workload + ", " + r.questions, Values: []float64{r.Systems[pembaName].PerSecond, 0}}
		var other string
		if best := r.best(); best != nil {
			g.Values[1] = best.PerSecond
			other = " and " + formatRate(best.PerSecond)
		} else {
			outcome := m.rival.name + " " + r.rivalOutcome()
			g.Missing = map[int]string{1: outcome}
			other = ", and " + outcome
		}
		groups = append(groups, g)
		text += fmt.Sprintf(" %s: %s%s.", g.Name, formatRate(g.Values[0]), other)
	}
	svg = chart.Bars{
		Title: "Checks per second, with the same client", Names: []string{pembaName, m.rival.name + " on PostgreSQL, best configuration"},
		Groups: groups, Axis: chart.Axis{Label: "logarithmic scale"}, Format: chart.Short, IsNarrow: true,
	}.SVG()
	return svg, "Checks per second of pemba and " + m.rival.name + "." + text
}

// formatRate formats requests per second, with at least two significant digits.
func formatRate(v float64) string {
	if v < 10 {
		return strconv.FormatFloat(v, 'g', 2, 64)
	}
	return numfmt.Thousands(v)
}
