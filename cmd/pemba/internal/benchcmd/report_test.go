package benchcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/testing/harness"
)

func TestPrintSeries_ShowsRatiosOnlyIfASeriesHasOne(t *testing.T) {
	check := bench.Series{
		Op: bench.Check, Callers: 8, PerSecond: 500, ItemsPerSecond: 500, AllowedShare: 0.3, Rounds: make([]bench.Result, 1),
		P50: 120, P90: 300, P99: 9999, P999: 10_000, Max: 25_500,
	}
	compared := check
	compared.Against, compared.Ratio, compared.P99Ratio = bench.Batch, 0.5, 2
	const (
		header = "operation callers requests/s items/s p50 p90 p99 p99.9 max allowed"
		row    = "check 8 500 500 120 µs 300 µs 9999 µs 10.0 ms 25.5 ms 30 %"
	)
	for _, c := range []struct {
		series []bench.Series
		want   []string
	}{
		{[]bench.Series{check}, []string{header, row}},
		{[]bench.Series{compared, check}, []string{header + " ratio p99 ratio", row + " 0.50 2.00", row}},
	} {
		var out strings.Builder
		harness.NoError(t, printSeries(&out, c.series))
		var got []string
		for line := range strings.Lines(out.String()) {
			got = append(got, strings.Join(strings.Fields(line), " "))
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("table (-want +got):\n%s", diff)
		}
	}
}

func TestSeriesNote_SaysThatARateWasNotReached(t *testing.T) {
	s := &bench.Series{Op: bench.Check, Callers: 8, PerSecond: 700, Behind: true, Unsent: 300}
	const want = "check, 8 callers: THE RATE OF 1000/s WAS NOT REACHED: the server answered 700/s, and 300 requests did not start"
	if got := seriesNote(s, 1000); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := seriesNote(s, 0); got != "" {
		t.Errorf("without a rate: got %q, want no note", got)
	}
}

// A measurement may have taken hours, so one unwritable file must not lose it.
func TestPrintReport_WritesTheOtherOutputsIfOneFails(t *testing.T) {
	dir := t.TempDir()
	o := &benchOptions{out: filepath.Join(dir, "missing", "report.json"), html: filepath.Join(dir, "report.html")}
	var out strings.Builder
	if err := printReport(&cli.IO{Out: &out, JSON: true}, o, &bench.Report{}); err == nil {
		t.Errorf("got no error, want one for %s", o.out)
	}
	if _, err := os.Stat(o.html); err != nil {
		t.Errorf("got the error %q, want the page to exist", err)
	}
	if !strings.HasPrefix(out.String(), "{") {
		t.Errorf("got the output %q, want the report in JSON", out.String())
	}
}
