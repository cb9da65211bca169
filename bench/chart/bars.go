package chart

import "strings"

// Bars is a chart with groups of horizontal bars.
type Bars struct {
	Title string
	// Names labels the bars within each group. The chart has a legend only if there are several names.
	Names  []string
	Groups []Group
	// Axis is logarithmic by default, and then starts at 1.
	Axis Axis
	// Format returns the text at the end of a bar.
	Format func(float64) string
	// IsNarrow selects a width at which the text stays readable on a phone. Names and title must then be short.
	IsNarrow bool
}

// A Group is a labeled set of bars. It has one value for each of Bars.Names.
type Group struct {
	// Name is the group's label. It must not have more lines than the group has bars.
	Name   string
	Values []float64
	// Color is the first bar's index in the color palette.
	Color int
	// Missing holds texts to show in place of bars that have no value. Its keys are indexes into Values.
	Missing map[int]string
}

// SVG returns the drawing. There must be at least one value.
func (bars Bars) SVG() string {
	// All sizes are in pixels.
	const (
		bar = 17.0 // the height of a bar
		gap = 10.0 // the space between groups
	)
	// left and right are the margins, and legend is where the legend begins.
	width := width
	left := 150.0
	right := 70.0
	legend := 150.0
	if bars.IsNarrow {
		width = 400
		left = 116
		right = 54
		legend = 12
	}

	origin := 1.0
	if bars.Axis.IsLinear {
		origin = 0
	}
	values := []float64{origin}
	for _, g := range bars.Groups {
		for _, v := range g.Values {
			values = append(values, max(v, origin))
		}
	}

	top := 40.0
	if len(bars.Names) > 1 {
		top += 20
	}
	step := bar*float64(len(bars.Names)) + gap
	bottom := top + step*float64(len(bars.Groups))
	b := begin(bars.Title, width, bottom+40)

	// Draw the axis.
	x, ticks := bars.Axis.fit(values, left, width-right)
	for _, t := range ticks {
		b.grid(x(t.At), top-4, x(t.At), bottom)
		b.text(x(t.At), bottom+14, "middle", t.Text)
	}
	b.text((left+width-right)/2, bottom+32, "middle", bars.Axis.Label)

	if len(bars.Names) > 1 {
		for i, name := range bars.Names {
			b.bar(legend, 34, 11, 11, colors[i%len(colors)])
			b.text(legend+16, 44, "start", name)
			legend += 32 + characterWidth*float64(len(name))
		}
	}

	// Draw the bars, each with its value at its end.
	for k, g := range bars.Groups {
		y := top + step*float64(k)
		lines := strings.Split(g.Name, "\n")
		for i, line := range lines {
			b.text(left-8, y+(step-gap)/2+3+bar*(float64(i)-float64(len(lines)-1)/2), "end", line)
		}

		for i, v := range g.Values {
			if text, ok := g.Missing[i]; ok {
				b.text(left+5, y+bar*float64(i)+12, "start", text)
				continue
			}
			end := x(max(v, origin))
			b.bar(left, y+bar*float64(i), end-left, bar-2, colors[(g.Color+i)%len(colors)])
			b.text(end+5, y+bar*float64(i)+12, "start", bars.Format(v))
		}
	}
	return b.end()
}
