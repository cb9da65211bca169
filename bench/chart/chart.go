// Package chart draws measurements as self-contained SVG, for a web page or a file.
//
// This package is not part of the supported API and may change in any version.
package chart

import (
	"fmt"
	"html"
	"math"
	"strings"
)

// A Chart is a line chart.
type Chart struct {
	Title string
	X, Y  Axis
	Lines []Line
}

// An Axis describes the scale and labels of one axis. The default scale is logarithmic.
type Axis struct {
	Label string
	// IsLinear selects a linear scale that starts at 0.
	IsLinear bool
	// Scale, if not nil, replaces the logarithm. Ticks must then be set too.
	Scale func(float64) float64
	// Ticks are the labels. If Ticks is nil, the axis gets round numbers and extends to them.
	Ticks []Tick
}

// A Tick is a label on an axis.
type Tick struct {
	At   float64
	Text string
}

// A Line connects points. It leaves out points that an axis cannot show, such as 0 on a logarithmic
// axis.
type Line struct {
	Name   string
	Points [][2]float64
}

const (
	// The size of a chart and its margins are in pixels.
	width, height            = 560.0, 320.0
	left, right, top, bottom = 60.0, 24.0, 48.0, 62.0
	// maxMarkers is the largest number of points for which a line marks each with a circle.
	maxMarkers = 40
)

// The colors and dash patterns are chosen so that color-blind readers can tell lines apart.
var (
	colors = []string{"#0072b2", "#d55e00", "#009e73", "#cc79a7"}
	dashes = []string{"none", "6 3", "2 3", "8 3 2 3"}
)

// Percentiles returns an axis for latency percentiles. It stretches the tail, so that 90 %, 99 % and
// 99.9 % are equally spaced.
func Percentiles() Axis {
	return Axis{
		Label: "share of the requests", Scale: func(share float64) float64 { return -math.Log10(1 - share) },
		Ticks: []Tick{{0, "0"}, {0.5, "50 %"}, {0.9, "90 %"}, {0.99, "99 %"}, {0.999, "99.9 %"}, {0.9999, "99.99 %"}},
	}
}

// SVG returns the drawing, or "" if there is no data.
func (c Chart) SVG() string {
	// Keep only the points that both axes can show.
	var xs, ys []float64
	lines := make([][][2]float64, len(c.Lines))
	for i, l := range c.Lines {
		for _, p := range l.Points {
			if sum := c.X.scale(p[0]) + c.Y.scale(p[1]); !math.IsInf(sum, 0) && !math.IsNaN(sum) {
				xs = append(xs, p[0])
				ys = append(ys, p[1])
				lines[i] = append(lines[i], p)
			}
		}
	}
	if len(xs) == 0 {
		return ""
	}
	b := begin(c.Title, width, height)

	// Draw the axes.
	x, xTicks := c.X.fit(xs, left, width-right)
	y, yTicks := c.Y.fit(ys, height-bottom, top)
	for _, t := range xTicks {
		b.grid(x(t.At), top, x(t.At), height-bottom)
		b.text(x(t.At), height-bottom+14, "middle", t.Text)
	}
	for _, t := range yTicks {
		b.grid(left, y(t.At), width-right, y(t.At))
		b.text(left-6, y(t.At)+4, "end", t.Text)
	}
	b.text(width-right, height-bottom+30, "end", c.X.Label)
	b.text(12, top-10, "start", c.Y.Label)

	// Draw each line and its entry in the legend, allowing six pixels for each character of its name.
	legend := left
	for i, points := range lines {
		if len(points) == 0 {
			continue
		}
		name, color := c.Lines[i].Name, colors[i%len(colors)]
		stroke := fmt.Sprintf(`fill="none" stroke="%s" stroke-width="2" stroke-dasharray="%s"`, color, dashes[i%len(dashes)])
		var path []string
		for _, p := range points {
			path = append(path, fmt.Sprintf("%.1f,%.1f", x(p[0]), y(p[1])))
			if len(points) <= maxMarkers {
				fmt.Fprintf(b, `<circle cx="%.1f" cy="%.1f" r="2.5" fill="%s"><title>%s: %s, %s</title></circle>`,
					x(p[0]), y(p[1]), color, html.EscapeString(name), Short(p[0]), Short(p[1]))
			}
		}
		fmt.Fprintf(b, `<polyline points="%s" %s/><path d="M%g %gh22" %s/>`, strings.Join(path, " "), stroke, legend, height-14, stroke)
		b.text(legend+28, height-10, "start", name)
		legend += 44 + 6*float64(len(name))
	}
	return b.end()
}

// Short formats a number with three significant digits and a suffix, such as "1.23k" or "45M".
func Short(v float64) string {
	switch {
	case v >= 999_500:
		return fmt.Sprintf("%.3gM", v/1e6)
	case v >= 999.5:
		return fmt.Sprintf("%.3gk", v/1e3)
	}
	return fmt.Sprintf("%.3g", v)
}
