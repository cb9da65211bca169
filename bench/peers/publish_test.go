package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/bench"
)

func TestResults_ShowTheBestConfiguration(t *testing.T) {
	configs := openFGARival.configs
	m := matchup{rival: openFGARival, rows: []matchupRow{{"nested", "unique", row{point: point{Op: bench.Check}, Systems: map[string]*figures{
		sameClient: {PerSecond: 20_000}, nativeClient: {PerSecond: 30_000}, configs[0].name: {PerSecond: 3}, configs[1].name: {PerSecond: 155},
	}}}}}
	_, alt := m.chart()
	for text, want := range map[string]string{
		alt:                           "nested, unique: 20,000 and 155.",
		m.markdown(settings["short"]): "| 3 / – / – | **155** / – / – |",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in:\n%s", want, text)
		}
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
