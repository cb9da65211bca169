package cluster

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/store"
)

// A node without enough memory for the old data and a snapshot drops the old
// data first, and serves nothing until the snapshot is loaded.
func TestInstall_WithoutMemoryForBoth(t *testing.T) {
	if testing.Short() {
		t.Skip("fills a cluster with thousands of writes")
	}
	labTest(t, func(t *testing.T, l *lab) {
		var late atomic.Pointer[Node]
		var dropped atomic.Bool
		ids := l.startThree(t, func(c *Config) {
			c.TrailingBytes, c.SnapshotBytes, c.MemoryLimit = 1, 100_000, 100<<20
			id := c.NodeID
			c.MemoryUsed = func(collect bool) int64 {
				n := late.Load()
				switch {
				case n == nil || n.cfg.NodeID != id:
					return 50 << 20
				case !n.store.IsDropped():
					return 70 << 20
				case n.Ready():
					t.Error("it says that it is ready without its data")
				}
				dropped.Store(true)
				return 40 << 20
			}
		})
		leader := l.leaderOf(t, ids...)
		id := followers(leader, ids)[0]
		l.cut(id)
		for i := range 3000 {
			propose(t, l.nodes[leader].Node, write(i))
		}
		late.Store(l.nodes[id].Node)
		l.reconnect(id)
		eventually(t, "it loads a snapshot", dropped.Load)
		late.Store(nil)
		eventually(t, "it catches up", func() bool { return l.nodes[id].Ready() && has(t, l.nodes[id].Node, 2999) })
		if age := l.nodes[id].LastContact(); age > time.Minute {
			t.Errorf("its views are %v old", age)
		}
	})
}

// A nonvoter with too little memory stops, whether it is joining, running or restarting, and the cluster
// still accepts writes. A voter starts however full it is.
func TestNonvoter_TooSmallStops(t *testing.T) {
	if testing.Short() {
		t.Skip("fills a cluster with thousands of writes")
	}

	labTest(t, func(t *testing.T, l *lab) {
		used := memories{}
		ids := l.startThree(t, func(c *Config) {
			c.TrailingBytes, c.SnapshotBytes = 1, 100_000
			used.limited(c)
		})
		n := l.nodes[l.leaderOf(t, ids...)].Node
		for i := range 3000 {
			propose(t, n, write(i))
		}

		cfg := l.config("n4", "n1")
		cfg.Nonvoter = true
		used.limited(&cfg)
		start := func() {
			l.start(t, cfg)
			l.awaitReady(t, "n4")
		}
		ended := func(when string) {
			eventually(t, "the nonvoter ends "+when, func() bool { return errors.Is(l.nodes["n4"].Err(), ErrTooSmall) })
			l.kill("n4")
			if isFull(t, n) {
				t.Error("it keeps new data out")
			}
		}

		used["n4"].Store(90)
		l.start(t, cfg)
		ended("when it joins")

		used["n4"].Store(60)
		start()
		if err := l.nodes["n4"].Snapshot(); err != nil {
			t.Fatal(err)
		}

		used["n4"].Store(90)
		ended("when the data has grown")
		if err := l.tryStart(cfg); !errors.Is(err, ErrTooSmall) || !errors.Is(err, ErrFailed) {
			t.Errorf("when it starts again: %v, want ErrTooSmall and ErrFailed", err)
		}

		used["n4"].Store(60)
		start()

		voter := followers(l.leaderOf(t, ids...), ids)[0]
		if err := l.nodes[voter].Snapshot(); err != nil {
			t.Fatal(err)
		}
		voterCfg := l.nodes[voter].cfg
		l.stop(voter)
		used[voter].Store(110)
		l.start(t, voterCfg)
		l.awaitReady(t, voter)
	})
}

// A full cluster accepts new data again after part of one large tenant has been
// deleted, although no node has memory to copy the rest. Two of three voters
// stay ready.
func TestReload_FreesMemoryAfterDeletions(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates minutes of three nodes")
	}

	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, func(c *Config) {
			id := c.NodeID
			c.MemoryLimit, c.Store.CollectMin = 1<<20, 100
			c.MemoryUsed = func(bool) int64 {
				n := l.running(id)
				if n == nil {
					return 0
				}
				if n.store.IsDropped() {
					for _, other := range ids3 {
						if o := l.running(other); other != id && !o.Ready() {
							t.Errorf("%s and %s are not ready at a time", id, other)
						}
					}
				}
				m := n.store.Stats().Memory
				return m.Total() - m.Copies
			}
		})

		n := l.nodes[ids[0]].Node
		batch := func(from int, op store.Op) error {
			c := store.Command{Kind: store.KindWrite, Tenant: DefaultTenant, Actor: "test"}
			for i := from; i < from+500; i++ {
				c.Updates = append(c.Updates, store.Update{Op: op, Tuple: viewer(i)})
			}
			out, err := n.Propose(t.Context(), c)
			if err == nil {
				err = out.Err()
			}
			return err
		}

		filled := 0
		fill := func() {
			for {
				err := batch(filled, store.OpTouch)
				if errors.Is(err, ErrStoreFull) {
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				filled += 500
				<-time.After(memoryInterval)
			}
		}

		fill()
		first := filled
		for i := 0; i < first/3; i += 500 {
			if err := batch(i, store.OpDelete); err != nil {
				t.Fatal(err)
			}
		}

		<-time.After(5 * time.Minute)
		fill()
		t.Logf("full with %d tuples; %d more after %d deletions", first, filled-first, first/3)
		if filled-first < first/5 {
			t.Errorf("added only %d more, want at least a fifth of the first fill", filled-first)
		}
	})
}

var ids3 = []string{"n1", "n2", "n3"}
