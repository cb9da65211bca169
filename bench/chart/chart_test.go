package chart

import (
	"encoding/xml"
	"testing"
)

func TestChart_IsWellFormed(t *testing.T) {
	line := Line{Name: "<&>", Points: [][2]float64{{1, 10}, {10, 100}}}
	var drawing struct {
		Lines []struct{} `xml:"polyline"`
	}
	svg := Chart{Title: "<&>", Lines: []Line{line, line}}.SVG()
	if err := xml.Unmarshal([]byte(svg), &drawing); err != nil || len(drawing.Lines) != 2 {
		t.Errorf("got %d lines and the error %v, want 2 lines", len(drawing.Lines), err)
	}
	if empty := (Chart{Lines: []Line{{}}}).SVG(); empty != "" {
		t.Errorf("got %q for a chart without points, want nothing", empty)
	}
}
