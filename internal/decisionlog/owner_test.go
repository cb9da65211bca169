package decisionlog

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unique"
)

// addFor adds a batch of n lines for a tenant.
func addFor(l *Log, tenant string, n int) {
	b := l.Begin(&Request{Tenant: tenant, Owner: Owner{Tenant: tenant}})
	for range n {
		b.Add(checkOf(strings.Repeat("a", 500)))
	}
	b.End()
}

// countByTenant returns how many lines of each tenant a log has, and how many it reports as dropped.
func countByTenant(t *testing.T, text string) (kept, dropped map[string]int) {
	t.Helper()
	kept, dropped = map[string]int{}, map[string]int{}
	for l, err := range Read(strings.NewReader(text), "log", func(w string) { t.Error(w) }) {
		switch {
		case err != nil:
			t.Fatal(err)
		case l.Kind == KindDropped:
			dropped[l.Tenant] += int(l.Dropped)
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
		want := map[string]int{"greedy": flood - kept["greedy"], "greedy too": flood - kept["greedy too"]}
		if kept["quiet"] != quiet || !maps.Equal(dropped, want) || int(l.Dropped()) != want["greedy"]+want["greedy too"] {
			t.Errorf("kept %v, reported %v as dropped and counted %d; want all %d quiet lines, and %v dropped", kept, dropped, l.Dropped(), quiet, want)
		}
	})
}

func TestOpen_OneOwnerCannotRotateOthersOut(t *testing.T) {
	for _, size := range []int64{MinSize, 1 << 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				name := filepath.Join(t.TempDir(), "log")
				l, err := Open(name, size, Config{})
				if err != nil {
					t.Fatal(err)
				}
				// after lets time pass, and returns the counts of both files.
				after := func(d time.Duration) (kept, dropped map[string]int) {
					<-time.After(d)
					synctest.Wait()
					var text []byte
					for _, file := range []string{name + ".1", name} {
						data, err := os.ReadFile(file)
						if err != nil {
							t.Fatal(err)
						}
						text = append(text, data...)
					}
					return countByTenant(t, string(text))
				}
				const flood = 4000 // 2.4 MB

				addFor(l, "greedy", flood)
				if after(minKeep / 4); l.Dropped() > 0 {
					t.Errorf("a single owner: %d lines were dropped, want none", l.Dropped())
				}
				for range 3 {
					addFor(l, "quiet", 1)
					addFor(l, "greedy", flood)
				}
				kept, dropped := after(minKeep / 4)
				if want := map[string]int{"greedy": int(l.Dropped())}; kept["quiet"] != 3 || !maps.Equal(dropped, want) {
					t.Errorf("beside another owner: kept %v and dropped %v, want 3 quiet lines and %v", kept, dropped, want)
				}
				// The protection ends, so that the log does not stop for good.
				for range 3 {
					after(minKeep)
					addFor(l, "greedy", flood)
				}
				if kept, _ := after(minKeep / 4); kept["quiet"] > 0 {
					t.Errorf("after %v: kept %v, want only greedy lines", 3*minKeep, kept)
				}
				if err := l.Close(); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

func TestFileShares_ABusyOwnerBesideAQuietOneLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lineBytes, linesPerSecond = 230, 25_000
		busy, quiet := unique.Make(Owner{Tenant: "busy"}), unique.Make(Owner{Tenant: "quiet"})
		shares := newFileShares(DefaultSize / 2)
		for second := range 600 {
			if !shares.admit(quiet, lineBytes) || !shares.admit(busy, linesPerSecond*lineBytes) {
				t.Fatalf("lines are dropped after %d s, want none at %d lines a second", second, linesPerSecond)
			}
			if shares.current[busy]+shares.current[quiet] >= shares.limit {
				shares.rotate()
			}
			<-time.After(time.Second)
		}
	})
}
