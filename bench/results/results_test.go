package results

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestMerge_KeepsOtherSectionsAndPagesFollow(t *testing.T) {
	root := t.TempDir()
	guide := filepath.Join(root, "docs/guide.md")
	for name, text := range map[string]string{
		filepath.Join(root, page): header,
		guide: `A check takes [?](latest.md "checks.time"), a write [?](latest.md "writes.time"). See [all](latest.md).` +
			"\n<!-- from bench/results: checks -->\n" + excerptEnd,
	} {
		harness.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
		harness.NoError(t, os.WriteFile(name, []byte(text), 0o644))
	}
	merge := func(name, title, value string) {
		s := Section{Name: name, Title: title, Origin: "Today.\n", Excerpt: "![" + value + "](../../docs/a.svg)\n", Figures: []Figure{{"time", value, "p50"}}}
		s.Chart = value
		harness.NoError(t, Merge(root, s, []string{"Checks", "Durable writes"}))
	}
	merge("checks", "Checks", "1 ms")
	if _, err := Stale(root); err == nil || !strings.Contains(err.Error(), `"writes.time"`) {
		t.Errorf("got the error %v, want one about writes.time", err)
	}
	merge("writes", "Durable writes", "5 ms")
	harness.NoError(t, UpdatePages(root))
	merge("checks", "Checks", "2 ms")
	if got := harness.ReadFile(t, filepath.Join(root, "bench/results/checks.svg")); got != "2 ms" {
		t.Errorf("got the chart %q, want the one of the last measurement", got)
	}
	stale, err := Stale(root)
	harness.NoError(t, err)
	want := `A check takes [2 ms](../bench/results/latest.md#checks "checks.time"), ` +
		`a write [5 ms](../bench/results/latest.md#durable-writes "writes.time"). See [all](latest.md).` +
		"\n<!-- from bench/results: checks -->\n![2 ms](../docs/a.svg)\n\nToday.\n" + excerptEnd
	if diff := cmp.Diff(map[string]string{guide: want}, stale); diff != "" {
		t.Errorf("stale pages (-want +got):\n%s", diff)
	}
}

func TestCharts_FavorTheOtherServers(t *testing.T) {
	const start = "\nToday.\n\nServer v1, 1,000 tuples, 16 callers, 3 rounds.\n\n"
	sections := map[string]string{
		ComparisonTitle + "SpiceDB": start + "| iam: check unique | 9,000 / – / – | 0.42 / – / – | **6.3** / – / – |\n" +
			"| iam: check repeating | 7,000 / – / – | – | **4,832** / – / – |\n",
		ComparisonTitle + "OpenFGA": start + "| iam: check unique | 8,000 / – / – | failed | timed out |\n" +
			"| iam: check repeating | 7,500 / – / – | **5,327** / – / – | 4,535 / – / – |\n",
	}
	files, markdown, err := drawCharts(sections)
	harness.NoError(t, err)
	got := markdown + files["docs/images/checks.svg"]
	for _, want := range []string{"roles: pemba 8,000, SpiceDB 6.3, OpenFGA timed out.", "pemba 7,000, SpiceDB 4,832, OpenFGA 5,327.", ">OpenFGA timed out<"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in:\n%s", want, got)
		}
	}
	sections[ComparisonTitle+"OpenFGA"] = strings.ReplaceAll(sections[ComparisonTitle+"OpenFGA"], "iam", "docs")
	if _, _, err := drawCharts(sections); err == nil {
		t.Error("got no error for comparisons with different workloads")
	}
}
