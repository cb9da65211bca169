package main

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/bench"
)

func TestResults_ShowTheBestConfigurationOrWhyThereIsNone(t *testing.T) {
	configs := openFGARival.configs
	checks := point{Op: bench.Check}
	late := failureOf(timedOut(rivalTimeout))
	m := matchup{rival: openFGARival, rows: []matchupRow{
		{"nested", unique, row{point: checks, Systems: map[string]*figures{
			pembaName: {PerSecond: 20_000}, configs[0].name: {PerSecond: 0.42}, configs[1].name: {PerSecond: 155},
		}, Failed: map[string]failure{configs[2].name: failureOf(errors.New("out of\n`order`"))}}},
		{"fanout", unique, row{point: checks, Systems: map[string]*figures{pembaName: {PerSecond: 9000}},
			Failed: map[string]failure{configs[0].name: late, configs[1].name: late, configs[2].name: failureOf(errWrongAnswer)}}},
	}}
	svg, alt := m.chart()
	page := m.markdown(settings["short"])
	for _, c := range []struct{ text, want string }{
		{alt, "nested, unique: 20,000 and 155. fanout, unique: 9,000, and OpenFGA timed out."},
		{svg, ">OpenFGA timed out<"},
		{page, "| 0.42 / – / – | **155** / – / – | failed |"},
		{page, "| 9,000 / – / – | timed out | timed out | failed |"},
		{m.timeoutNote(), "over 15 seconds, with 16 callers"},
		{page, "(nested: check unique): `out of 'order'`\n"},
		{page, "OpenFGA has no expiry"},
	} {
		if !strings.Contains(c.text, c.want) {
			t.Errorf("%q is missing in:\n%s", c.want, c.text)
		}
	}
}

func TestRatio_ComparesWithinEachRound(t *testing.T) {
	ours, theirs := &figures{Rounds: []float64{10, 60, 90}}, &figures{Rounds: []float64{20, 150, 100}}
	if got := formatShare(ours.ratio(theirs)); got != "50 %" {
		t.Errorf("got %s, want 50 %%", got)
	}
}

func TestChosenSections_NeverWidenTheChoice(t *testing.T) {
	for _, c := range []struct {
		options options
		want    string
	}{
		{options{publish: true, sections: "sync,writes"}, "writes sync"},
		{options{}, "openfga"},
		{options{spicedbBinary: "spicedb"}, "openfga spicedb"},
		{options{publish: true, sections: "spicedb"}, "the section spicedb needs"},
		{options{publish: true, sections: "writes,wrytes"}, `"wrytes" is not a section`},
	} {
		chosen, err := c.options.chosenSections()
		got := strings.Join(sectionNames(chosen), " ")
		if err != nil && strings.Contains(err.Error(), c.want) {
			continue
		}
		if err != nil || got != c.want {
			t.Errorf("--sections %q: got %q and the error %v, want %q", c.options.sections, got, err, c.want)
		}
	}
}

func TestRounded_KeepsTwoDigits(t *testing.T) {
	got := []string{roundedCount(16_038), roundedCount(370_488), roundedTime(1.234), roundedTime(999), roundedTime(172_200)}
	want := []string{"16,000", "370,000", "1.2 µs", "1 ms", "170 ms"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
