package decisionlog

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/pemba-authz/pemba/internal/work"
)

// addFor adds a batch of n lines for a tenant.
func addFor(l *Log, tenant string, n int) {
	b := l.Begin(&Request{Tenant: tenant, Owner: work.Tenant(tenant)})
	for range n {
		b.Add(checkOf(strings.Repeat("a", 500)))
	}
	b.End()
}

// countByTenant returns how many lines of each tenant a log has, and how many it reports as dropped.
func countByTenant(t *testing.T, text string) (kept map[string]int, dropped int) {
	t.Helper()
	kept = map[string]int{}
	for l, err := range Read(strings.NewReader(text), "log", func(w string) { t.Error(w) }) {
		switch {
		case err != nil:
			t.Fatal(err)
		case l.Kind == KindDropped:
			dropped += int(l.Dropped)
		default:
			kept[l.Tenant]++
		}
	}
	return kept, dropped
}

func TestLog_OneOwnerCannotFillTheBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		l := New(w, Config{})
		const flood, quiet = 15_000, 300 // 9 MB and 0.2 MB
		addFor(l, "greedy", flood)
		addFor(l, "greedy too", flood)
		for range quiet {
			addFor(l, "quiet", 1)
		}
		go func() {
			w.CloseWithError(l.Close())
		}()
		text, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		kept, dropped := countByTenant(t, string(text))
		want := 2*flood - kept["greedy"] - kept["greedy too"]
		if kept["quiet"] != quiet || want == 0 || dropped != want || int(l.Dropped()) != want {
			t.Errorf("kept %v, reported %v as dropped and counted %d; want all %d quiet lines, and %v dropped", kept, dropped, l.Dropped(), quiet, want)
		}
	})
}
