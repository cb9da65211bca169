package main

import (
	"os"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/bench"
)

func TestResults_ShowTheBestConfigurationAndMarkExtrapolation(t *testing.T) {
	t.Chdir("../..")
	r := results{name: "short", setting: settings["short"], commit: "abc1234"}
	r.matchup.rows = []matchupRow{{"nested", "unique", row{point: point{Op: bench.Check}, Systems: map[string]*figures{
		sameClient: {PerSecond: 20_000}, nativeClient: {PerSecond: 30_000}, fgaConfigs[0].name: {PerSecond: 3}, fgaConfigs[1].name: {PerSecond: 155},
	}}}}
	r.scale = extrapolate([]scalePoint{{1e6, 100, 900, 200, 1, false}, {1e7, 100, 800, 1100, 5.5, false}})
	files, err := r.files()
	if err != nil {
		t.Fatal(err)
	}
	const extrapolated = "| 50,000,000 | 100 µs | 800 µs | 5,100 MiB | 25.5 s | **extrapolated**"
	for name, wants := range map[string][]string{
		readme:                         {"nested, unique: 20,000 and 155.", "abc1234", "SETTING=short", "## Guarantees", "## Read on"},
		resultsPage:                    {"| 3 | **155** |", "abc1234", "SETTING=short", extrapolated},
		scalePage:                      {extrapolated, "(images/scale-memory.svg)"},
		"docs/images/scale-memory.svg": {"extrapolated"},
	} {
		for _, want := range wants {
			if !strings.Contains(files[name], want) {
				t.Errorf("%s lacks %q:\n%s", name, want, files[name])
			}
		}
	}
	if _, err := os.Stat(resultsPage); err != nil {
		t.Error(err)
	}
}
