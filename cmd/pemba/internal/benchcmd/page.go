package benchcmd

import (
	"cmp"
	"fmt"
	"html/template"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/chart"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

const pageTemplate = `<!DOCTYPE html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>pemba bench</title><style>
body{font:15px/1.45 system-ui,sans-serif;max-width:1180px;margin:2em auto;padding:0 1em;color:#1f2328;background:#fff}
.charts{display:grid;grid-template-columns:repeat(auto-fill,minmax(min(480px,100%),1fr));gap:1em}svg{width:100%;height:auto}
pre{overflow:auto;padding:1em;background:#f6f8fa;font-size:13px}
</style></head><body><h1>pemba bench</h1>
<p>{{.Time.Format "2006-01-02 15:04 MST"}}. Nodes: {{range .Addrs}}{{.}} {{end}}({{.Server}}). Consistency {{.Consistency}}.
{{with .Population.Workload}}Workload {{.}}, {{$.Population.Tuples}} tuples.{{end}}
Load generator: commit {{.Commit}}, {{.Machine.CPUs}} processors ({{.Machine.CPU}}).</p>
{{with .Conclusions}}<ul>{{range .}}<li><strong>{{.}}</strong></li>{{end}}</ul>{{end}}
<div class="charts">{{range .Charts}}{{.}}{{end}}</div>
<pre>{{.Text}}</pre></body></html>
`

// writePage writes the report as a self-contained HTML page.
func writePage(file string, report *bench.Report) error {
	var text, page strings.Builder
	if err := printText(&text, report); err != nil {
		return err
	}
	var drawings []template.HTML
	for _, c := range charts(report) {
		// Package chart escapes the text in its SVG, so it is safe to embed.
		drawings = append(drawings, template.HTML(c.SVG()))
	}
	err := template.Must(template.New("page").Parse(pageTemplate)).Execute(&page, struct {
		*bench.Report
		Conclusions []string
		Charts      []template.HTML
		Text        string
	}{report, conclusions(report), drawings, text.String()})
	if err != nil {
		return err
	}
	return cli.ReplaceFile(file, page.String())
}

// milliseconds converts microseconds for a chart. The result is never 0, which a logarithmic axis
// cannot show.
func milliseconds(us int64) float64 { return float64(max(us, 1)) / 1000 }

// charts returns the charts of a report: latency against rate for each operation, the percentiles of
// all series, and throughput and latency over time for each series.
func charts(report *bench.Report) []chart.Chart {
	percentiles := chart.Chart{Title: "Percentiles", X: chart.Percentiles(), Y: chart.Axis{Label: "ms"}}
	var overRate, overTime []chart.Chart
	runs := map[bench.Op][]bench.Result{}
	for _, s := range report.Series {
		line := chart.Line{Name: fmt.Sprintf("%s ×%d", s.Op, s.Callers)}
		for _, share := range []float64{0.1, 0.5, 0.75, 0.9, 0.95, 0.99, 0.995, 0.999, 0.9999} {
			line.Points = append(line.Points, [2]float64{share, milliseconds(int64(s.Quantile(share)))})
		}
		percentiles.Lines = append(percentiles.Lines, line)
		rounds := s.Rounds
		if report.Capacity != nil {
			// For a capacity search, plot all of its steps and not only the best one.
			rounds = nil
			for _, step := range report.Capacity.Steps {
				rounds = append(rounds, step.Result)
			}
		}
		runs[s.Op] = append(runs[s.Op], rounds...)
		overTime = append(overTime, timeCharts(fmt.Sprintf("%s, %d callers", s.Op, s.Callers), rounds, report.KilledAt)...)
	}
	for _, op := range bench.Ops {
		if runs[op] != nil {
			overRate = append(overRate, rateChart(runs[op], report.Capacity))
		}
	}
	return slices.Concat(overRate, []chart.Chart{percentiles}, overTime)
}

// rateChart plots the latency of each run against its rate. capacity is nil if there was no capacity
// search.
func rateChart(runs []bench.Result, capacity *bench.Capacity) chart.Chart {
	rate := func(r bench.Result) float64 { return cmp.Or(r.Offered, r.PerSecond) }
	slices.SortStableFunc(runs, func(a, b bench.Result) int { return cmp.Compare(rate(a), rate(b)) })
	p50 := chart.Line{Name: "p50"}
	p99 := chart.Line{Name: "p99"}
	bound := chart.Line{Name: "bound"}
	for i, r := range runs {
		// A search may repeat a rate. Plot only the last run, with the number of callers that was best.
		isRepeated := i+1 < len(runs) && runs[i+1].Offered == r.Offered
		if capacity != nil && (r.Callers != capacity.Best.Callers || isRepeated) {
			continue
		}
		p50.Points = append(p50.Points, [2]float64{rate(r), milliseconds(r.P50)})
		p99.Points = append(p99.Points, [2]float64{rate(r), milliseconds(r.P99)})
	}
	if capacity != nil {
		limit := milliseconds(capacity.P99.Microseconds())
		bound.Points = [][2]float64{{0, limit}, {rate(runs[len(runs)-1]), limit}}
	}
	return chart.Chart{
		Title: "Latency against rate: " + string(runs[0].Op),
		X:     chart.Axis{Label: "requests/s", IsLinear: true},
		Y:     chart.Axis{Label: "ms"},
		Lines: []chart.Line{p50, p99, bound},
	}
}

// timeCharts plots throughput and latency over time, with the runs placed one after another. killedAt
// is the time in seconds at which the leader was killed, or 0 if it was not.
func timeCharts(name string, runs []bench.Result, killedAt float64) []chart.Chart {
	answered := chart.Line{Name: "answered"}
	offered := chart.Line{Name: "offered"}
	slowest := chart.Line{Name: "slowest answer"}
	start, peak := 0.0, 0.0
	for _, r := range runs {
		// Merge neighboring intervals, so that all runs together have at most as many points as two runs.
		for part := range slices.Chunk(r.Timeline, (len(runs)+1)/2) {
			merged := bench.Interval{End: part[len(part)-1].End}
			for _, p := range part {
				merged.PerSecond += p.PerSecond / float64(len(part))
				merged.Max = max(merged.Max, p.Max)
			}
			answered.Points = append(answered.Points, [2]float64{start + merged.End, merged.PerSecond})
			peak = max(peak, merged.PerSecond)
			slowest.Points = append(slowest.Points, [2]float64{start + merged.End, float64(merged.Max) / 1000})
			if r.Offered > 0 {
				offered.Points = append(offered.Points, [2]float64{start + merged.End, r.Offered})
			}
		}
		start += r.Seconds
	}
	killed := chart.Line{Name: "leader killed"}
	if killedAt > 0 {
		killed.Points = [][2]float64{{killedAt, 0}, {killedAt, peak}}
	}
	x := chart.Axis{Label: "seconds", IsLinear: true}
	return []chart.Chart{
		{Title: "Throughput over time: " + name, X: x, Y: chart.Axis{Label: "requests/s", IsLinear: true}, Lines: []chart.Line{answered, offered, killed}},
		{Title: "Latency over time: " + name, X: x, Y: chart.Axis{Label: "ms"}, Lines: []chart.Line{slowest}},
	}
}
