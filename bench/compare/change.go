package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
)

// bounds says by how much a figure may grow, as a share of its old value plus an absolute amount. The
// first entry whose unit is a prefix of the figure's unit applies.
var bounds = []struct {
	unit          string
	share, amount float64
}{
	{"allocs", 0.01, 0.1},
	{"bytes", 0.02, 8},
	{"reads", 0.01, 0.005},
	{"steps", 0.01, 0.005},
	// This figure is not a cost. Any change in it means that the answers have changed.
	{"allowed", 0, 0.0001},
	{"instructions", 0.03, 20},
}

// A change holds the values of one figure at the commit and in the working tree.
type change struct {
	name                string
	before, after       float64
	hasBefore, hasAfter bool // whether the figure exists before and after
	worse               bool
}

// compare pairs the figures by name and marks those that got worse. The result is sorted by name.
func compare(before, after figures) []change {
	names := make(map[string]bool)
	for _, f := range []figures{before, after} {
		for name := range f {
			names[name] = true
		}
	}
	var all []change
	for _, name := range slices.Sorted(maps.Keys(names)) {
		c := change{name: name}
		c.before, c.hasBefore = before[name]
		c.after, c.hasAfter = after[name]
		c.worse = c.hasBefore && (!c.hasAfter || c.after > c.limit())
		// The share of allowed answers must not fall either.
		if strings.Contains(name, " allowed") {
			c.worse = c.worse || c.hasBefore && c.before > c.after+0.0001
		}
		all = append(all, c)
	}
	return all
}

// limit returns the maximum allowed value.
func (c *change) limit() float64 {
	_, unit, _ := strings.Cut(c.name, " ")
	for _, b := range bounds {
		if strings.HasPrefix(unit, b.unit) {
			return c.before*(1+b.share) + b.amount
		}
	}
	// A figure without an entry in bounds may grow by 2 %.
	return c.before * 1.02
}

// printChanges prints a table and returns the number of figures that exceed their
// limit.
func printChanges(out io.Writer, ref string, changes []change) (worse int) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(w, "figure\t%s\tworking tree\tchange\tat most\t\t\n", ref)
	cell := func(n float64, exists bool) string {
		if !exists {
			return ""
		}
		if n >= 1000 {
			return fmt.Sprintf("%.0f", n)
		}
		return fmt.Sprintf("%.4g", n)
	}
	for i := range changes {
		c := &changes[i]
		difference, note := "", ""
		if c.hasBefore && c.hasAfter && c.before != 0 {
			difference = fmt.Sprintf("%+.1f %%", 100*(c.after/c.before-1))
		}
		if c.worse {
			note = "WORSE"
			worse++
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t\n", c.name, cell(c.before, c.hasBefore), cell(c.after, c.hasAfter), difference, cell(c.limit(), c.hasBefore), note)
	}
	_ = w.Flush()
	if worse > 0 {
		fmt.Fprintf(out, "%d figures are worse than at %s\n", worse, ref)
	}
	return worse
}
