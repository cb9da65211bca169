// Package chart draws measurements as self-contained SVG, for a web page or a file.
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
	// Marks are labeled lines across a Chart, such as a limit or an event.
	Marks []Tick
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
	// Labels, if not nil, has a text for each point.
	Labels []string
}

const (
	// The size of a chart and its margins are in pixels.
	width, height            = 760.0, 300.0
	left, right, top, bottom = 60.0, 24.0, 56.0, 46.0
	// characterWidth is the width that a legend allows for each character.
	characterWidth = 6.5
	// A line's points are marked with circles only if there are at most maxMarkers of them.
	maxMarkers = 40
)

// The colors and dash patterns are chosen so that color-blind readers can tell lines apart.
var (
	colors = []string{"#0072b2", "#d55e00", "#009e73", "#cc79a7"}
	dashes = []string{"none", "6 3", "2 3", "8 3 2 3"}
)

// SVG returns the drawing, or "" if there is no data.
func (c Chart) SVG() string {
	var xs, ys []float64
	for _, l := range c.Lines {
		for _, p := range l.Points {
			if c.canShow(p) {
				xs = append(xs, p[0])
				ys = append(ys, p[1])
			}
		}
	}
	if len(xs) == 0 {
		return ""
	}

	// A single line needs no legend, because the title names it.
	hasLegend := len(c.Lines) > 1
	svg := begin(c.Title, width, height)
	if hasLegend {
		svg = begin(c.Title, width, height+20)
	}

	// Draw the axes and their marks.
	x, xTicks := c.X.fit(xs, left, width-right)
	y, yTicks := c.Y.fit(ys, height-bottom, top)
	for _, t := range xTicks {
		svg.grid(x(t.At), top, x(t.At), height-bottom)
		svg.text(x(t.At), height-bottom+16, "middle", t.Text)
	}
	for _, t := range yTicks {
		svg.grid(left, y(t.At), width-right, y(t.At))
		svg.text(left-6, y(t.At)+4, "end", t.Text)
	}
	svg.text((left+width-right)/2, height-bottom+34, "middle", c.X.Label)
	svg.text(12, top-14, "start", c.Y.Label)

	for i, m := range c.X.Marks {
		svg.mark(x(m.At), top, x(m.At), height-bottom)
		// Stagger the labels, so that those of nearby marks do not overlap.
		svg.text(x(m.At)-5, top+14*float64(1+i%3), "end", m.Text)
	}
	for _, m := range c.Y.Marks {
		svg.mark(left, y(m.At), width-right, y(m.At))
		svg.text(left+5, y(m.At)-5, "start", m.Text)
	}

	// Draw each line and its entry in the legend.
	legend := left
	for i, l := range c.Lines {
		color := colors[i%len(colors)]
		stroke := fmt.Sprintf(`fill="none" stroke="%s" stroke-width="2" stroke-linejoin="round" stroke-dasharray="%s"`, color, dashes[i%len(dashes)])

		var path []string
		for k, p := range l.Points {
			if !c.canShow(p) {
				continue
			}
			path = append(path, fmt.Sprintf("%.1f,%.1f", x(p[0]), y(p[1])))
			if len(l.Points) <= maxMarkers {
				fmt.Fprintf(svg, `<circle cx="%.1f" cy="%.1f" r="2.5" fill="%s"><title>%s: %s, %s</title></circle>`,
					x(p[0]), y(p[1]), color, html.EscapeString(l.Name), Short(p[0]), Short(p[1]))
			}
			if l.Labels != nil {
				svg.text(x(p[0])-6, y(p[1])-6, "end", l.Labels[k])
			}
		}
		if len(path) == 0 {
			continue
		}

		fmt.Fprintf(svg, `<polyline points="%s" %s/>`, strings.Join(path, " "), stroke)
		if hasLegend {
			fmt.Fprintf(svg, `<path d="M%g %gh22" %s/>`, legend, height+6, stroke)
			svg.text(legend+28, height+10, "start", l.Name)
			legend += 44 + characterWidth*float64(len(l.Name))
		}
	}
	return svg.end()
}

// canShow reports whether both axes can show the point p.
func (c Chart) canShow(p [2]float64) bool {
	sum := c.X.scale(p[0]) + c.Y.scale(p[1])
	return !math.IsInf(sum, 0) && !math.IsNaN(sum)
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
