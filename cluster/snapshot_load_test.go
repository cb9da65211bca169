package cluster

import (
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/store"
)

// Snapshots must not lose concurrent writes: after a restart from the last
// snapshot and the log behind it, everything exists.
func TestSnapshot_OneAfterTheOtherWhileWritersRun(t *testing.T) {
	const snapshots, writers, each = 8, 8, 20
	cfg := testConfig(fastDir(t))
	cfg.TrailingBytes = 1
	n := open(t, cfg)
	fill(t, n, 10_000)
	for round := range snapshots {
		var wg sync.WaitGroup
		wg.Go(func() {
			if err := n.Snapshot(); err != nil {
				t.Error(err)
			}
		})
		for w := range writers {
			wg.Go(func() {
				for i := range each {
					propose(t, n, write((round*writers+w)*each+i))
				}
			})
		}
		wg.Wait()
	}
	want := stateOf(t, n)
	closed(t, n)
	n = open(t, cfg)
	if got := stateOf(t, n); got.Sum != want.Sum {
		t.Errorf("after the restart %+v, before %+v", got, want)
	}
	for i := range snapshots * writers * each {
		if !has(t, n, i) {
			t.Errorf("write %d is lost", i)
		}
	}
}

// fill writes the given number of tuples to n, numbered from 1,000,000,000.
func fill(t testing.TB, n *Node, tuples int) {
	t.Helper()
	for i := 0; i < tuples; {
		c := store.Command{Kind: store.KindWrite, Tenant: DefaultTenant, Actor: "test"}
		for range min(5000, tuples-i) {
			c.Updates = append(c.Updates, store.Update{Op: store.OpTouch, Tuple: viewer(1_000_000_000 + i)})
			i++
		}
		propose(t, n, c)
	}
}
