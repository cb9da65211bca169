package stripe

import (
	"sync"
	"testing"
)

func TestIndex_SpreadsGoroutines(t *testing.T) {
	var seen sync.Map
	var all, ready sync.WaitGroup
	ready.Add(64)
	for range 64 {
		all.Go(func() {
			ready.Done()
			// Wait until all goroutines exist, so that none reuses the stack of another.
			ready.Wait()
			i := Index(8)
			if i >= 8 {
				t.Errorf("got the index %d, want one below 8", i)
			}
			seen.Store(i, true)
		})
	}
	all.Wait()
	n := 0
	seen.Range(func(_, _ any) bool { n++; return true })
	if n < 4 {
		t.Errorf("64 goroutines use %d of 8 indexes, want at least 4", n)
	}
}
