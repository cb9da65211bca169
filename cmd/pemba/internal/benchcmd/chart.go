package benchcmd

import (
	"cmp"
	"fmt"
	"html/template"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/chart"
	"github.com/pemba-authz/pemba/internal/numfmt"
)

// A figure is a chart with its caption.
type figure struct {
	SVG     template.HTML
	Caption string
}

func newFigure(svg, caption string) figure {
	// Package chart escapes the text in its SVG, so it is safe to embed.
	return figure{template.HTML(svg), caption}
}

// figures returns at most four charts, with the most important one first.
func figures(r *bench.Report) []figure {
	s := mainSeries(r)
	rateOverTime, latencyOverTime := timeFigures(s, r.KilledAt)
	var all []figure
	switch {
	case r.KilledAt > 0:
		all = []figure{latencyOverTime, rateOverTime, latencyFigure(r, s)}
	case r.Capacity != nil && !r.Partial:
		all = []figure{capacityFigure(r.Capacity), latencyFigure(r, s), latencyOverTime}
	case len(callerSweep(r)) > 1:
		all = []figure{sweepFigure(callerSweep(r)), rateFigure(r), latencyFigure(r, s), rateOverTime}
	case len(r.Series) > 1:
		all = []figure{rateFigure(r), latencyFigure(r, s), rateOverTime, latencyOverTime}
	default:
		all = []figure{latencyFigure(r, s), rateOverTime, latencyOverTime}
	}
	// A very short run has no timeline.
	return slices.DeleteFunc(all, func(f figure) bool { return f.SVG == "" })
}

// rateFigure compares the rates of all series.
func rateFigure(r *bench.Report) figure {
	bars := chart.Bars{Title: "How many requests were answered?", Names: []string{"rate"}, Axis: linear("requests per second"), Format: numfmt.Thousands[float64]}
	for _, s := range r.Series {
		group := chart.Group{Name: seriesName(s.Op, s.Callers), Values: []float64{s.PerSecond}}
		if s.Op.IsEcho() {
			// Draw echo operations in the second color, to match the latency chart.
			group.Color = 1
		}
		bars.Groups = append(bars.Groups, group)
	}
	caption := "Longer is better."
	if hasEcho(r) {
		caption += " " + echoExplanation + " The closer an operation comes to its echo, the less its decisions cost."
	}
	return newFigure(bars.SVG(), caption)
}

// latencyFigure charts the latency percentiles of s. If the report has a matching echo series, the chart
// includes that series for comparison.
func latencyFigure(r *bench.Report, s *bench.Series) figure {
	bars := chart.Bars{
		Title:  fmt.Sprintf("How long did a request take? (%s)", seriesName(s.Op, s.Callers)),
		Groups: []chart.Group{{Name: "half (p50)"}, {Name: "9 in 10 (p90)"}, {Name: "99 in 100 (p99)"}, {Name: "999 in 1,000 (p99.9)"}},
		Axis:   linear("milliseconds"),
		Format: func(ms float64) string { return timeText(1000 * ms) },
	}
	caption := fmt.Sprintf("Shorter is better. Half of the requests took at most %s, and 99 in 100 took at most %s.", timeText(s.P50), timeText(s.P99))
	shown := []*bench.Series{s}
	if echo := r.Find(s.Op.Echo(), s.Callers); echo != nil {
		shown = append(shown, echo)
		caption += " The echo sends the same messages, but the server decides nothing."
	}
	for _, s := range shown {
		bars.Names = append(bars.Names, string(s.Op))
		for i, us := range []float64{s.P50, s.P90, s.P99, s.P999} {
			bars.Groups[i].Values = append(bars.Groups[i].Values, us/1000)
		}
	}
	return newFigure(bars.SVG(), caption)
}

func linear(label string) chart.Axis { return chart.Axis{Label: label, IsLinear: true} }

// latencyAgainstRate plots the p50 and the p99 of each series against its rate.
func latencyAgainstRate(all []bench.Series) chart.Chart {
	p50 := chart.Line{Name: "half of the requests (p50)"}
	p99 := chart.Line{Name: "99 in 100 (p99)"}
	for _, s := range all {
		p50.Points = append(p50.Points, [2]float64{s.PerSecond, s.P50 / 1000})
		p99.Points = append(p99.Points, [2]float64{s.PerSecond, s.P99 / 1000})
	}
	return chart.Chart{Title: "How does latency grow with the rate?", X: linear("requests per second"), Y: linear("milliseconds"), Lines: []chart.Line{p50, p99}}
}

func sweepFigure(sweep []bench.Series) figure {
	c := latencyAgainstRate(sweep)
	for _, s := range sweep {
		c.Lines[1].Labels = append(c.Lines[1].Labels, numfmt.Count(int64(s.Callers), "caller"))
	}
	return newFigure(c.SVG(), "Each point is one number of callers. Where the lines turn upwards, more callers only wait longer and get no more answers.")
}

func capacityFigure(capacity *bench.Capacity) figure {
	// Plot one point per rate. If the search ran a rate twice, use the later run. Skip any run that used a
	// different number of callers than the best run.
	last := map[float64]bench.Series{}
	for _, s := range capacity.Steps {
		if s.Callers == capacity.Best.Callers {
			last[s.Offered] = bench.Series{PerSecond: s.Offered, P50: float64(s.P50), P99: float64(s.P99)}
		}
	}
	c := latencyAgainstRate(slices.SortedFunc(maps.Values(last), func(a, b bench.Series) int { return cmp.Compare(a.PerSecond, b.PerSecond) }))
	// Use a logarithmic axis. Latency grows a hundredfold under overload, so on a linear axis the other
	// points would look flat.
	c.Y = chart.Axis{Label: "milliseconds (logarithmic scale)"}
	c.Y.Marks = []chart.Tick{{At: capacity.P99.Seconds() * 1000, Text: "your bound for the p99"}}
	if capacity.Rate > 0 {
		c.X.Marks = []chart.Tick{{At: capacity.Rate, Text: "capacity: " + numfmt.Thousands(capacity.Rate)}}
	}
	return newFigure(c.SVG(), "Each point is one run at a fixed rate. The capacity is the highest rate at which the p99 stayed below your bound twice.")
}

// timeFigures plots the rate and the latency of s over time, with its rounds placed one after another.
// killedAt is the time in seconds at which the leader was killed, or 0 if it was not.
func timeFigures(s *bench.Series, killedAt float64) (rate, latency figure) {
	completed := chart.Line{Name: "answers"}
	slowest := chart.Line{Name: "slowest answer"}
	start := 0.0
	for _, r := range s.Rounds {
		// The rounds are drawn side by side. Merge adjacent intervals, so that the number of points does not
		// grow with the number of rounds.
		for part := range slices.Chunk(r.Timeline, len(s.Rounds)) {
			merged := bench.Interval{End: start + part[len(part)-1].End}
			for _, p := range part {
				merged.PerSecond += p.PerSecond / float64(len(part))
				merged.Max = max(merged.Max, p.Max)
			}
			completed.Points = append(completed.Points, [2]float64{merged.End, merged.PerSecond})
			if merged.PerSecond > 0 {
				slowest.Points = append(slowest.Points, [2]float64{merged.End, float64(merged.Max) / 1000})
			}
		}
		start += r.Seconds
	}

	x := linear("seconds")
	rateCaption := "A flat line means a steady server. A dip means that the server, the load generator or their machine paused."
	latencyCaption := "The line shows the slowest request of each moment, so a single slow request makes a peak."
	if len(s.Rounds) > 1 {
		x.Label = fmt.Sprintf("seconds (%d rounds, one after another)", len(s.Rounds))
	}
	if killedAt > 0 {
		x.Marks = []chart.Tick{{At: killedAt, Text: "leader killed"}}
		rateCaption = "If requests need a leader, answers stop until the other nodes have elected one. Then the waiting requests are answered at once."
		latencyCaption += " A peak just after the kill is the time that requests waited for a new leader. Those to the killed node were retried on another one."
	}

	name := seriesName(s.Op, s.Callers)
	rateChart := chart.Chart{Title: "Was the rate steady? (" + name + ")", X: x, Y: linear("answers per second"), Lines: []chart.Line{completed}}
	latencyChart := chart.Chart{Title: "When were requests slow? (" + name + ")", X: x, Y: linear("milliseconds"), Lines: []chart.Line{slowest}}
	return newFigure(rateChart.SVG(), rateCaption), newFigure(latencyChart.SVG(), latencyCaption)
}
