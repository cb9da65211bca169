package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/test/harness"
)

// proposeWithTimeout is Propose with a timeout of two seconds.
func proposeWithTimeout(t *testing.T, n *Node, i int) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	out, err := n.Propose(ctx, write(i))
	if err == nil {
		err = out.Err()
	}
	return err
}

// startFive starts a cluster of five.
func (l *lab) startFive(t *testing.T) []string {
	t.Helper()
	ids := []string{"n1", "n2", "n3", "n4", "n5"}
	for _, id := range ids {
		cfg := l.config(id, ids...)
		cfg.BootstrapExpect = 5
		l.start(t, cfg)
	}
	l.awaitReady(t, ids...)
	return ids
}

func TestElection_OneLeaderAtATime(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startFive(t)
		for i := range 6 {
			old := l.leaderOf(t, ids...)
			cfg := l.nodes[old].cfg
			l.kill(old)
			start := time.Now()
			rest := followers(old, ids)
			now := l.leaderOf(t, rest...)
			if took := time.Since(start); took > 6*time.Second {
				t.Errorf("the next leader came after %v", took)
			}
			leads := 0
			for _, id := range rest {
				if l.nodes[id].IsLeader() {
					leads++
				}
			}
			if leads != 1 {
				t.Errorf("got %d leaders, want 1", leads)
			}
			propose(t, l.nodes[now].Node, write(i))
			l.start(t, cfg)
			l.awaitReady(t, old)
		}
		l.leaderOf(t, ids...)
	})
}

// The side without a quorum accepts no writes, serves no linearizable reads and
// reports the growing age of its views. The other side continues.
func TestPartition_MinorityNeitherWritesNorReads(t *testing.T) {
	for _, withLeader := range []bool{true, false} {
		t.Run(fmt.Sprint("leader in it=", withLeader), func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids := l.startFive(t)
				leader := l.leaderOf(t, ids...)
				rest := followers(leader, ids)
				few, many := []string{leader, rest[0]}, rest[1:]
				if !withLeader {
					few, many = rest[:2], append(rest[2:], leader)
				}
				propose(t, l.nodes[leader].Node, write(0))

				l.partition(few, many)
				told := map[int]error{}
				for i, id := range few {
					told[100+i] = proposeWithTimeout(t, l.nodes[id].Node, 100+i)
					if told[100+i] == nil {
						t.Errorf("%s has written", id)
					}
				}

				now := l.leaderOf(t, many...)
				propose(t, l.nodes[now].Node, write(1))
				<-time.After(10 * time.Second)

				for _, id := range few {
					n := l.nodes[id].Node
					ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
					if rev, err := n.ReadIndex(ctx); err == nil {
						t.Errorf("%s says that %d is the latest", id, rev)
					}
					cancel()
					if d := n.LastContact(); d < 10*time.Second {
						t.Errorf("%s says that its views are %v old", id, d)
					}
					if has(t, n, 1) {
						t.Errorf("%s has what the others wrote", id)
					}
				}

				l.heal()
				l.leaderOf(t, ids...)
				rev := harness.Must(l.nodes[few[0]].ReadIndex(t.Context()))
				if err := l.nodes[few[0]].Wait(t.Context(), rev); err != nil || !has(t, l.nodes[few[0]].Node, 1) {
					t.Error("after healing it misses a write", err)
				}
				for i, err := range told {
					if errors.Is(err, ErrNotProposed) && has(t, l.nodes[few[0]].Node, i) {
						t.Errorf("write %d is there: %v", i, err)
					}
				}
			})
		})
	}
}

// A leader that can only receive is replaced; one that can only send stays.
func TestPartition_OneWay(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		deaf := l.leaderOf(t, ids...)
		rest := followers(deaf, ids)
		for _, id := range rest {
			l.block(id, deaf)
		}
		<-time.After(20 * time.Second)
		if !l.nodes[deaf].IsLeader() {
			t.Error("nothing keeps it from leading, but it does not any more")
		}
		propose(t, l.nodes[deaf].Node, write(1))
		l.heal()
		mute := l.leaderOf(t, ids...)
		rest = followers(mute, ids)
		l.block(mute, rest...)
		now := l.leaderOf(t, rest...)
		propose(t, l.nodes[now].Node, write(2))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if rev, err := l.nodes[mute].ReadIndex(ctx); err == nil && rev < harness.Must(l.nodes[now].ReadIndex(t.Context())) {
			t.Errorf("the one that nobody hears says that %d is the latest", rev)
		}
		l.heal()
		l.leaderOf(t, ids...)
	})
}

// Links fail and recover one by one. No acknowledged write is lost under
// any leader.
func TestPartition_FlappingLinks(t *testing.T) {
	for _, seed := range seeds(t, 1) {
		t.Run(fmt.Sprintf("PEMBA_SEED=%d", seed), func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				rng := newRand(seed)
				ids := l.startThree(t, nil)
				g, end := l.load(t, ids...)
				for range 40 {
					<-time.After(time.Duration(rng.IntN(800)) * time.Millisecond)
					if rng.IntN(3) == 0 {
						l.heal()
						continue
					}
					from := rng.IntN(3)
					l.block(ids[from], ids[(from+1+rng.IntN(2))%3])
				}
				l.heal()
				<-time.After(3 * time.Second)
				end()
				l.caughtUp(t, g, ids...)
			})
		})
	}
}

// A follower that was disconnected for a short time needs only the log.
func TestCatchUp_ByLog(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		late := followers(leader, ids)[0]
		l.cut(late)
		for i := range 2000 {
			propose(t, l.nodes[leader].Node, write(i))
		}
		l.reconnect(late)
		start := time.Now()
		rev := l.nodes[leader].Store().Revision()
		if err := l.nodes[late].Wait(t.Context(), rev); err != nil || !has(t, l.nodes[late].Node, 1999) {
			t.Error(err)
		}
		t.Log("caught up after", time.Since(start))
		if l.nodes[late].Status().SnapshotIndex != 0 {
			t.Error("it got a snapshot")
		}
	})
}

func TestTransfer_UnderLoad(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		g, end := l.load(t, ids...)
		for i := range 9 {
			<-time.After(time.Second)
			if _, err := l.nodes[ids[i%3]].TransferLeadership(t.Context(), ids[(i+1)%3]); err != nil {
				t.Error(err)
			}
		}
		<-time.After(time.Second)
		end()
		l.caughtUp(t, g, ids...)
		for i, err := range g.outcomes {
			// No node has crashed, but Raft may see the target's candidacy
			// before its own commit.
			if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, raft.ErrLeadershipLost) {
				t.Errorf("write %d: %v", i, err)
			}
		}
	})
}

// Members join, gain and lose votes, and are removed, including the leader,
// while all nodes accept writes.
func TestMembership_ChangesUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		l.startAndJoin(t)
		g, end := l.load(t, "n2", "n3")
		steps := []func() error{
			func() error { l.start(t, l.config("n4", "n1", "n2")); l.awaitReady(t, "n4"); return nil },
			func() error { l.awaitVoters(t, "n2", "n1", "n2", "n3", "n4"); return nil },
			func() error { return l.nodes["n2"].DemoteNode(t.Context(), "n4", false) },
			func() error { return l.nodes["n3"].PromoteNode(t.Context(), "n4") },
			func() error { _, err := l.nodes["n2"].TransferLeadership(t.Context(), "n1"); return err },
			func() error { return l.nodes["n3"].RemoveNode(t.Context(), "n1", false) },
			func() error { l.kill("n1"); return nil },
			func() error { l.start(t, l.config("n5", "n2", "n4")); l.awaitReady(t, "n5"); return nil },
			func() error { return l.nodes["n5"].RemoveNode(t.Context(), "n4", false) },
			func() error { l.kill("n4"); return nil },
		}
		for i, step := range steps {
			<-time.After(700 * time.Millisecond)
			if err := step(); err != nil {
				t.Errorf("step %d: %v", i, err)
			}
		}
		<-time.After(time.Second)
		end()
		ids := []string{"n2", "n3", "n5"}
		l.awaitVoters(t, "n5", ids...)
		l.caughtUp(t, g, ids...)
		l.end(t)
	})
}

// load writes and reads on the nodes until end is called.
func (l *lab) load(t *testing.T, ids ...string) (g *ledger, end func()) {
	g = &ledger{outcomes: map[int]error{}}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{}, len(ids))
	for i, id := range ids {
		n := l.nodes[id].Node
		go func() {
			g.work(ctx, t, n, i*1_000_000)
			done <- struct{}{}
		}()
	}
	return g, func() {
		stop()
		for range ids {
			<-done
		}
	}
}

// caughtUp waits until the leader has all acknowledged writes, and checks the
// results that writers received.
func (l *lab) caughtUp(t *testing.T, g *ledger, ids ...string) {
	t.Helper()
	n := l.nodes[l.leaderOf(t, ids...)].Node
	if err := n.Wait(t.Context(), max(g.acknowledged(), harness.Must(n.ReadIndex(t.Context())))); err != nil {
		t.Fatal(err)
	}
	g.check(t, n)
}
