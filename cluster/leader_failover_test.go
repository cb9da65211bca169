package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
)

// crash cuts a node off so that the others see what they would after kill -9: its
// port refuses connections. Unlike kill, it takes no time.
func (l *lab) crash(id string) {
	l.rejects.Store(true)
	l.cut(id)
}

// wantFailover checks that a write through n succeeds within the given time, and that it takes only
// one election.
func wantFailover(t *testing.T, n *Node, within time.Duration) {
	t.Helper()
	began, term := time.Now(), n.raft.CurrentTerm()
	for _, err := n.Propose(t.Context(), write(1)); err != nil; _, err = n.Propose(t.Context(), write(1)) {
		if time.Since(began) > time.Minute {
			t.Fatal(err)
		}
	}
	if took, terms := time.Since(began), n.raft.CurrentTerm()-term; took > within || terms != 1 {
		t.Errorf("writes paused for %v and %d terms, want at most %v and one term", took, terms, within)
	}
}

// wantSameLeader checks that no election happens for a while.
func wantSameLeader(t *testing.T, leader *Node) {
	t.Helper()
	term := leader.raft.CurrentTerm()
	for i := range 50 {
		<-time.After(100 * time.Millisecond)
		if !leader.transport.LeadsIn(term) {
			t.Fatalf("the leader of term %d was replaced", term)
		}
		propose(t, leader, write(i))
	}
}

const fastFailover = 250 * time.Millisecond

func TestFailover_ReplacesADeadLeaderAtOnce(t *testing.T) {
	for name, start := range map[string]func(*testing.T, *lab) []string{
		"three nodes": func(t *testing.T, l *lab) []string { return l.startThree(t, nil) },
		"five nodes":  func(t *testing.T, l *lab) []string { return l.startFive(t) },
		"changed addresses": func(t *testing.T, l *lab) []string {
			skipKnownRace(t)
			ids := l.startThree(t, nil)
			l.restartAt(t, ids, func(i int) string { return fmt.Sprintf("moved%d:7", i) })
			l.awaitReady(t, ids...)
			return ids
		},
	} {
		t.Run(name, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids := start(t, l)
				for range 3 {
					old := l.leaderOf(t, ids...)
					<-time.After(time.Second)
					l.crash(old)
					wantFailover(t, l.nodes[followers(old, ids)[0]].Node, fastFailover)
					l.heal()
				}
			})
		})
	}
}

// The followers learn of the closed connections in any order.
func TestFailover_WaitsForNoTimerAfterAClosedConnection(t *testing.T) {
	for _, size := range []int{3, 5} {
		labTest(t, func(t *testing.T, l *lab) {
			start := func() []string { return l.startThree(t, nil) }
			if size == 5 {
				start = func() []string { return l.startFive(t) }
			}
			ids := start()
			for round := range 8 {
				old := l.leaderOf(t, ids...)
				<-time.After(time.Second)
				rest := followers(old, ids)
				best := slices.Min(rest)
				if round%2 == 1 {
					slices.Reverse(rest)
				}
				l.crash(old)
				for i, id := range rest {
					time.AfterFunc(time.Duration(1+i*(round/2))*100*time.Microsecond, l.nodes[id].transport.NoteClosedConnection)
				}
				wantFailover(t, l.nodes[rest[0]].Node, 15*time.Millisecond)
				if !l.nodes[best].IsLeader() {
					t.Errorf("round %d: %s does not lead, want the best candidate to go first", round, best)
				}
				l.heal()
			}
		})
	}
}

func TestFailover_ClosedConnectionsOfALiveLeaderCauseNoElection(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.nodes[l.leaderOf(t, ids...)]
		term := leader.raft.CurrentTerm()
		for range 100 {
			for _, id := range ids {
				l.nodes[id].transport.NoteClosedConnection()
			}
			<-time.After(30 * time.Millisecond)
		}
		if !leader.transport.LeadsIn(term) {
			t.Errorf("the leader of term %d was replaced", term)
		}
	})
}

// slowStable takes as long to sync a term or a vote as a slow disk.
type slowStable struct{ raft.StableStore }

func (s slowStable) Set(key, val []byte) error {
	<-time.After(40 * time.Millisecond)
	return s.StableStore.Set(key, val)
}

// While a candidate syncs its vote to a slow disk, the other follower must not start a competing election.
func TestFailover_SlowDisksDoNotSplitTheVote(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, func(c *Config) { c.Disk.Stable = slowStable{c.Disk.Stable} })
		for range 5 {
			old := l.leaderOf(t, ids...)
			<-time.After(time.Second)
			l.crash(old)
			wantFailover(t, l.nodes[followers(old, ids)[0]].Node, 2*fastFailover)
			l.heal()
		}
	})
}

func TestFailover_FollowerWithTheNewestLogWins(t *testing.T) {
	for ahead := range 2 {
		labTest(t, func(t *testing.T, l *lab) {
			ids := l.startThree(t, nil)
			old := l.leaderOf(t, ids...)
			rest := followers(old, ids)
			l.blockRaft(old, rest[1-ahead])
			propose(t, l.nodes[old].Node, write(0))
			l.crash(old)
			wantFailover(t, l.nodes[rest[1-ahead]].Node, fastFailover)
			if !l.nodes[rest[ahead]].IsLeader() {
				t.Errorf("%s does not lead", rest[ahead])
			}
			l.heal()
		})
	}
}

func TestFailover_WaitsOneTimeoutForASilentLeader(t *testing.T) {
	for _, timeout := range []time.Duration{time.Second, 5 * time.Second} {
		labTest(t, func(t *testing.T, l *lab) {
			ids := l.startThree(t, func(c *Config) { c.HeartbeatTimeout = timeout })
			old := l.leaderOf(t, ids...)
			n := l.nodes[followers(old, ids)[0]].Node
			<-time.After(timeout)
			if age := n.LastContact(); age > time.Second {
				t.Errorf("views are %v old with a timeout of %v", age, timeout)
			}
			began := time.Now()
			l.cut(old)
			wantFailover(t, n, timeout*6/5)
			if took := time.Since(began); took < timeout*9/10 {
				t.Errorf("replaced after %v with a timeout of %v", took, timeout)
			}
			l.heal()
		})
	}
}

// Raft's own timer may make one follower a candidate while the other follower still has a leader and rejects
// the candidate. When that other follower loses the leader, it must not wait for the rejected candidate.
func TestFailover_DoesNotWaitForARejectedCandidate(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		old := l.leaderOf(t, ids...)
		rest := followers(old, ids)
		early, n := l.nodes[rest[0]], l.nodes[rest[1]] // early has the lower ID
		<-time.After(time.Second)
		l.blockRaft(old, rest[0])
		for early.raft.State() != raft.Candidate {
			<-time.After(10 * time.Millisecond)
		}
		l.crash(old)
		wantFailover(t, n.Node, fastFailover)
		l.heal()
	})
}

func TestFailover_MinorityCannotReplaceTheLeader(t *testing.T) {
	for _, size := range []int{3, 5} {
		labTest(t, func(t *testing.T, l *lab) {
			var ids []string
			if size == 3 {
				ids = l.startThree(t, nil)
			} else {
				ids = l.startFive(t)
			}
			leader := l.leaderOf(t, ids...)
			l.rejects.Store(true)
			l.partition([]string{leader}, followers(leader, ids)[:size/2])
			<-time.After(time.Second) // without writes, their logs are as new as the others'
			wantSameLeader(t, l.nodes[leader].Node)
			l.heal()
			wantSameLeader(t, l.nodes[leader].Node)
		})
	}
}

// A leader must not be replaced if it is silent for less than the timeout and its port still accepts
// connections.
func TestFailover_KeepsABusyLeader(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.nodes[l.leaderOf(t, ids...)].Node
		term := leader.raft.CurrentTerm()
		for _, id := range followers(leader.cfg.NodeID, ids) {
			l.blockRaft(leader.cfg.NodeID, id)
		}
		<-time.After(300 * time.Millisecond)
		l.heal()
		<-time.After(3 * time.Second)
		if !leader.transport.LeadsIn(term) {
			t.Error("it was replaced")
		}
	})
}

func TestFailover_OwnSlowDiskIsNotTheLeadersSilence(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		gates := map[string]*gate{}
		ids := l.startThree(t, func(c *Config) {
			g := &gate{}
			gates[c.NodeID] = g
			c.WrapLog = func(log raft.LogStore) raft.LogStore { g.LogStore = log; return g }
		})
		leader := l.leaderOf(t, ids...)
		slow := followers(leader, ids)[0]
		release := gates[slow].block()
		wantSameLeader(t, l.nodes[leader].Node)
		release()
		if l.nodes[slow].transport.IsLost(l.nodes[leader].raft.CurrentTerm()) {
			t.Error("the follower gave up the leader")
		}
	})
}

func TestRejoin_FollowerCatchesUpAtOnce(t *testing.T) {
	for _, needs := range []string{"entries", "a snapshot", "entries at a new address"} {
		t.Run(needs, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids := l.startThree(t, func(c *Config) { c.TrailingBytes = 1 })
				leader := l.nodes[l.leaderOf(t, ids...)].Node
				rest := followers(leader.cfg.NodeID, ids)
				cfg := l.nodes[rest[0]].cfg
				l.kill(rest[0])
				for i := range 2 * disk.MinTrailingLogs {
					propose(t, leader, write(i))
				}
				within := 200 * time.Millisecond
				if needs == "a snapshot" {
					if err := leader.Snapshot(); err != nil {
						t.Fatal(err)
					}
				} else if strings.HasSuffix(needs, "address") {
					skipKnownRace(t)
					cfg.AdvertiseAddr, within = "moved:7", time.Second
				}
				<-time.After(22 * time.Second)
				back := l.start(t, cfg)
				<-time.After(within)
				if got, want := back.raft.LastIndex(), leader.raft.LastIndex(); got < want {
					t.Errorf("after %v, its log ends at %d, the leader's at %d", within, got, want)
				}
				l.crash(rest[1])
				began := time.Now()
				propose(t, leader, write(0))
				if took := time.Since(began); took > 0 {
					t.Errorf("writes paused for %v", took)
				}
				l.heal()
			})
		})
	}
}
