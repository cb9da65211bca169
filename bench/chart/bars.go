package chart

// A Group is a labelled set of bars. It has one value for each of the names given to Bars.
type Group struct {
	Name   string
	Values []float64
}

// Bars returns an SVG chart with groups of horizontal bars, on a logarithmic axis that starts at 1.
// names labels the bars within each group.
func Bars(title string, names []string, groups []Group) string {
	// All sizes are in pixels.
	const (
		width            = 760.0
		left, right, top = 130.0, 60.0, 56.0 // margins
		bar              = 15.0              // the height of a bar
		gap              = 10.0              // the space between groups
	)
	values := []float64{1}
	for _, g := range groups {
		for _, v := range g.Values {
			values = append(values, max(v, 1))
		}
	}
	step := bar*float64(len(names)) + gap
	bottom := top + step*float64(len(groups))
	b := begin(title, width, bottom+24)

	// Draw the axis.
	x, ticks := Axis{}.fit(values, left, width-right)
	for _, t := range ticks {
		b.grid(x(t.At), top-4, x(t.At), bottom)
		b.text(x(t.At), bottom+14, "middle", t.Text)
	}

	// Draw the legend, allowing six pixels for each character.
	legend := left
	for i, name := range names {
		b.bar(legend, 31, 11, 11, colors[i%len(colors)])
		b.text(legend+16, 40, "start", name)
		legend += 32 + 6*float64(len(name))
	}

	// Draw the bars, each with its value at its end.
	for k, g := range groups {
		y := top + step*float64(k)
		b.text(left-8, y+(step-gap)/2+3, "end", g.Name)
		for i, v := range g.Values {
			end := x(max(v, 1))
			b.bar(left, y+bar*float64(i), end-left, bar-2, colors[i%len(colors)])
			b.text(end+5, y+bar*float64(i)+10, "start", Short(v))
		}
	}
	return b.end()
}
