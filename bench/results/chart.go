package results

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/bench/chart"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

// ComparisonTitle is the title prefix of sections that compare pemba with another server. The server's name
// follows.
const ComparisonTitle = "Comparison with "

// workloadLabels describes each workload to readers who do not know its name. A label has at most two short lines.
var workloadLabels = map[string]string{
	"iam":    "Cloud IAM\nroles",
	"docs":   "Shared\ndocuments",
	"social": "Social network\nfollowers",
	"nested": "Groups nested\n10 levels deep",
	"fanout": "Object with\n20,000 children",
	"teams":  "Users in up to\n1,000 groups",
}

var (
	// comparisonStart matches the beginning of a comparison section. It captures the section's Origin, the
	// other server's version, and the description of the load.
	comparisonStart = regexp.MustCompile(`^\n((?:.+\n)+)\n([^,]+), (\S+ tuples, \d+ callers),`)
	// checkRow captures the workload, the kind of checks, and the cells of a table row.
	checkRow = regexp.MustCompile(`(?m)^\| (\w+): check (\w+) \| (.+) \|$`)
)

// A comparison is a parsed section that compares pemba with another server.
type comparison struct {
	server, origin, version, load string
	// rows has the matches of checkRow.
	rows [][]string
}

// drawCharts draws check throughput charts for the comparison sections. It reads the numbers from the
// published Markdown, so the comparisons need not be measured in the same run. It returns the SVG files,
// keyed by repository path, and the Markdown that embeds them. The results are empty if there is no
// comparison.
func drawCharts(sections map[string]string) (files map[string]string, markdown string, err error) {
	var comparisons []comparison
	for _, server := range []string{"SpiceDB", "OpenFGA"} {
		body, ok := sections[ComparisonTitle+server]
		if !ok {
			continue
		}
		m := comparisonStart.FindStringSubmatch(body)
		if m == nil {
			return nil, "", fmt.Errorf("the comparison with %s does not start with its origin, version and load", server)
		}
		comparisons = append(comparisons, comparison{server: server, origin: m[1], version: m[2], load: m[3], rows: checkRow.FindAllStringSubmatch(body, -1)})
	}
	if len(comparisons) == 0 {
		return nil, "", nil
	}

	files = map[string]string{}
	for _, c := range []struct{ kind, title, file string }{
		{"unique", "Unique checks", "docs/images/checks.svg"},
		{"repeating", "Repeated checks", "docs/images/checks-repeated.svg"},
	} {
		bars, err := throughputBars(comparisons, c.kind)
		if err != nil {
			return nil, "", err
		}
		bars.Title = c.title
		files[c.file] = bars.SVG()
		markdown += fmt.Sprintf("![%s](%s)\n", altText(bars), toRoot+c.file)
	}
	return files, markdown + "\n" + caption(comparisons), nil
}

// throughputBars charts the throughput for one kind of check, "unique" or "repeating". Each rival is shown
// with its fastest configuration. pemba has one result per comparison, and is shown with the lowest.
func throughputBars(comparisons []comparison, kind string) (chart.Bars, error) {
	bars := chart.Bars{Names: []string{"pemba"}, Axis: chart.Axis{Label: "checks per second", IsLinear: true}, Format: FormatRate, IsNarrow: true}
	for _, c := range comparisons {
		bars.Names = append(bars.Names, c.server)
		rows := slices.DeleteFunc(slices.Clone(c.rows), func(row []string) bool { return row[2] != kind })
		if len(bars.Names) == 2 {
			for _, row := range rows {
				bars.Groups = append(bars.Groups, chart.Group{Name: workloadLabels[row[1]], Values: []float64{math.Inf(1)}, Missing: map[int]string{}})
			}
		}
		hasLabel := func(g chart.Group, row []string) bool { return g.Name != "" && g.Name == workloadLabels[row[1]] }
		if !slices.EqualFunc(bars.Groups, rows, hasLabel) {
			return bars, fmt.Errorf("the comparison with %s must have the same workloads as the others, each with an entry in workloadLabels", c.server)
		}
		for i, row := range rows {
			cells := strings.Split(row[3], " | ")
			g := &bars.Groups[i]
			g.Values[0] = min(g.Values[0], bestRate(cells[:1]))
			best := bestRate(cells[1:])
			if best == 0 {
				g.Missing[len(g.Values)] = c.server + " " + bestOutcome(cells[1:])
			}
			g.Values = append(g.Values, best)
		}
	}
	return bars, nil
}

// bestRate returns the highest rate in cells such as "**5,327** / 9855 µs / 263 µs", or 0 if none has a rate.
func bestRate(cells []string) (best float64) {
	for _, cell := range cells {
		text, _, _ := strings.Cut(strings.NewReplacer("*", "", ",", "").Replace(cell), " / ")
		if rate, err := strconv.ParseFloat(text, 64); err == nil {
			best = max(best, rate)
		}
	}
	return best
}

// These outcomes appear in a table cell in place of the measurements of a server that failed.
const (
	ColdCache = "could not fill its cache in time"
	TimedOut  = "timed out"
	Failed    = "failed"
)

// bestOutcome summarizes a server that failed in every configuration. It returns the most favorable outcome
// in cells.
func bestOutcome(cells []string) string {
	for _, outcome := range []string{ColdCache, TimedOut} {
		if slices.Contains(cells, outcome) {
			return outcome
		}
	}
	return Failed
}

func altText(bars chart.Bars) string {
	text := bars.Title + ", in checks per second."
	for _, g := range bars.Groups {
		var values []string
		for i, rate := range g.Values {
			value, isMissing := g.Missing[i]
			if !isMissing {
				value = bars.Names[i] + " " + FormatRate(rate)
			}
			values = append(values, value)
		}
		text += fmt.Sprintf(" %s: %s.", strings.ReplaceAll(g.Name, "\n", " "), strings.Join(values, ", "))
	}
	return text
}

// caption describes how the comparisons were measured. Conditions shared by all comparisons are stated once.
func caption(comparisons []comparison) string {
	var versions, loads, origins []string
	for _, c := range comparisons {
		versions = append(versions, c.version)
		loads = append(loads, c.load)
		origins = append(origins, c.origin)
	}
	return fmt.Sprintf("%s, each in the fastest configuration that we tried; %s.\n"+
		"pemba served the same requests through each server's API, and its lower result is shown. Requests time out after 15 seconds.\n"+
		"The other servers answer repeated checks from their caches. pemba caches only expensive checks. We wrote the workloads.\n%s",
		strings.Join(versions, " and "), strings.Join(slices.Compact(loads), " and "), strings.Join(slices.Compact(origins), ""))
}

// FormatRate formats requests per second, with at least two significant digits.
func FormatRate(v float64) string {
	if v < 10 {
		return strconv.FormatFloat(v, 'g', 2, 64)
	}
	return numfmt.Thousands(v)
}
