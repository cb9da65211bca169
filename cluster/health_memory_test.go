package cluster

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/store"
)

// memories contains the memory use of each node in percent.
type memories map[string]*atomic.Int64

// limited gives cfg a memory limit of 1,000 MiB, and makes the node report the use that m holds for it.
func (m memories) limited(cfg *Config) {
	used := new(atomic.Int64)
	m[cfg.NodeID] = used
	cfg.MemoryLimit = 1000 << 20
	cfg.MemoryUsed = func(bool) int64 { return used.Load() * 10 << 20 }
}

func remove(i int) store.Command {
	c := write(i)
	c.Updates[0].Op = store.OpDelete
	return c
}

// isFull reports whether a write that adds data fails with ErrStoreFull.
func isFull(t *testing.T, n *Node) bool {
	t.Helper()
	_, err := n.Propose(t.Context(), write(1))
	if err != nil && !(errors.Is(err, ErrNotProposed) && errors.Is(err, ErrStoreFull)) {
		t.Fatal(err)
	}
	return err != nil
}

// If any voter is full, no node accepts new data. Deletions, exempt commands
// and membership changes still work.
func TestMemory_FullVoterKeepsNewDataOut(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		used := memories{}
		ids := l.startThree(t, used.limited)
		leader := l.leaderOf(t, ids...)
		propose(t, l.nodes[leader].Node, write(1))
		for _, full := range ids {
			used[full].Store(66)
			<-time.After(3 * memoryInterval)
			for _, id := range ids {
				n := l.nodes[id].Node
				if !isFull(t, n) {
					t.Fatalf("%s is full, and %s takes new data", full, id)
				}
				if _, err := n.Propose(t.Context(), store.Command{Kind: store.KindCreateTenant, Tenant: "other"}); !errors.Is(err, ErrStoreFull) {
					t.Errorf("a new tenant: %v, want ErrStoreFull", err)
				}
				propose(t, n, remove(1))
				exempt := write(2)
				exempt.IsExempt = true
				if out, err := n.Propose(t.Context(), exempt); err != nil || out.Err() != nil {
					t.Errorf("an exempt command through %s: %v, %v", id, err, out.Err())
				}
			}
			used[full].Store(64)
			<-time.After(3 * memoryInterval)
			if isFull(t, l.nodes[ids[0]].Node) {
				t.Fatal("it takes nothing though there is room again")
			}
		}
		used[leader].Store(90)
		<-time.After(3 * memoryInterval)
		l.start(t, l.config("n4", "n1"))
		l.awaitReady(t, "n4")
		l.awaitVoters(t, leader, "n1", "n2", "n3", "n4")
	})
}

func TestMemory_WhoseMemoryCounts(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		used := memories{}
		ids := l.startThree(t, func(c *Config) {
			if c.NodeID != "n1" { // n1 has no limit
				used.limited(c)
			}
		})
		nonvoter := l.config("n4", "n1")
		nonvoter.Nonvoter = true
		used.limited(&nonvoter)
		l.start(t, nonvoter)
		l.awaitReady(t, "n4")
		leader := l.leaderOf(t, ids...)
		if leader == "n1" {
			if _, err := l.nodes[leader].TransferLeadership(t.Context(), "n2"); err != nil {
				t.Fatal(err)
			}
			leader = l.leaderOf(t, ids...)
		}
		n := l.nodes[leader].Node
		used["n4"].Store(80)
		<-time.After(3 * memoryInterval)
		if isFull(t, n) {
			t.Error("a nonvoter keeps new data out")
		}
		other := "n2"
		if leader == other {
			other = "n3"
		}
		used[other].Store(80)
		<-time.After(3 * memoryInterval)
		l.cut(other)
		<-time.After(memoryReportTTL / 2)
		if !isFull(t, n) {
			t.Error("a full voter is forgotten as soon as it is silent")
		}
		<-time.After(memoryReportTTL)
		if isFull(t, n) {
			t.Error("a voter that is gone keeps new data out")
		}
		l.reconnect(other)
	})
}

// History retention shrinks as a voter fills up, before writes are rejected.
func TestMemory_ShortensTheHistory(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates hours")
	}
	synctest.Test(t, func(t *testing.T) {
		used := memories{}
		n, _ := gated(t, used.limited)
		for _, c := range []struct {
			percent     int64
			least, most time.Duration
		}{
			{61, time.Minute, 4 * time.Minute},
			{52, 39 * time.Minute, 42 * time.Minute},
			{40, time.Hour, time.Hour + 2*time.Minute},
			{70, time.Minute, 4 * time.Minute},
		} {
			used[""].Store(c.percent)
			for range 70 {
				propose(t, n, remove(1))
				<-time.After(time.Minute)
			}
			propose(t, n, remove(1))
			synctest.Wait()
			if age := time.Since(logAt(t, n, n.Store().Horizon()).AppendedAt); age < c.least || age > c.most {
				t.Errorf("at %d %% of the memory views stay readable for %v", c.percent, age)
			}
		}
		closed(t, n)
	})
}

// Commands that revoke access are accepted through every node when the store is full, but only up to
// a second, higher limit.
func TestMemory_HasAReserveForRevocations(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		used := memories{}
		ids := l.startThree(t, used.limited)
		bans := 0
		for percent, want := range map[int64]error{66: nil, 82: ErrStoreFull} {
			used[ids[0]].Store(percent)
			<-time.After(3 * memoryInterval)
			for _, id := range ids {
				// Writing the same ban again would change nothing, so it could not use the reserve.
				bans++
				ban := write(bans)
				ban.Revokes = true
				if _, err := l.nodes[id].Propose(t.Context(), ban); !errors.Is(err, want) {
					t.Errorf("at %d %% through %s: %v", percent, id, err)
				}
			}
		}
	})
}

// Memory that requests use on one node must not stop the writes of the cluster.
func TestMemory_OnlyReplicatedStateCounts(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		used := memories{}
		ids := l.startThree(t, func(cfg *Config) {
			used.limited(cfg)
			cfg.stateSize = (*store.Store).Size
		})
		used[ids[0]].Store(95)
		<-time.After(3 * memoryInterval)
		if isFull(t, l.nodes[ids[1]].Node) {
			t.Error("the heap of a node counts")
		}
	})
}
