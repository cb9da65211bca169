package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

func withKind(k store.Kind) store.Command { return store.Command{Kind: k, Actor: "test"} }

// A follower whose log entries the leader has compacted gets a snapshot. Until
// then, it reports how old its views are.
func TestSnapshot_InstalledOnALaggingFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, func(c *Config) { c.TrailingBytes, c.SnapshotBytes = 1, 100_000 })
		leader := l.leaderOf(t, ids...)
		late := followers(leader, ids)[0]
		l.cut(late)
		for i := range 3000 {
			propose(t, l.nodes[leader].Node, write(i))
		}
		// Let the snapshots in progress finish.
		synctest.Wait()
		if s := l.nodes[leader].Status(); s.SnapshotIndex == 0 {
			t.Fatal("no snapshot")
		}
		<-time.After(20 * time.Second)
		if d := l.nodes[late].LastContact(); d < 20*time.Second {
			t.Errorf("a follower cut off for 20 s says its views are %v old", d)
		}
		l.reconnect(late)
		l.leaderOf(t, ids...)
		rev, err := l.nodes[late].ReadIndex(t.Context())
		if err == nil {
			err = l.nodes[late].Wait(t.Context(), rev)
		}
		if err != nil || !has(t, l.nodes[late].Node, 2999) {
			t.Error("it has not caught up", err)
		}
		eventually(t, "fresh views", func() bool { return l.nodes[late].LastContact() < time.Second })
		fresh := l.config("n4", "n1", "n2")
		l.start(t, fresh)
		l.awaitReady(t, "n4")
		if !has(t, l.nodes["n4"].Node, 2999) {
			t.Error("a fresh member is ready without its state")
		}
		l.end(t)
	})
}

// Only responses to the follower's own requests prove that its views are fresh. Other messages may be old.
func TestFreshness_IgnoresUnsolicitedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		late := l.nodes[followers(leader, ids)[0]]
		l.cut(late.cfg.NodeID)
		<-time.After(20 * time.Second)
		rev := propose(t, l.nodes[leader].Node, write(1)).Revision
		// This message was sent before the partition.
		_, wire := raft.NewInmemTransport("wire")
		wire.Connect("late", l.transports[late.addr()])
		delayed := &raft.AppendEntriesRequest{RPCHeader: headerOf(l.nodes[leader].Node), Term: late.raft.CurrentTerm(), LeaderCommitIndex: late.raft.CommitIndex()}
		harness.Must(0, wire.AppendEntries("late", "late", delayed, new(raft.AppendEntriesResponse)))
		if late.store.Revision() >= rev {
			t.Fatal("it has what was written while it was cut off")
		}
		if d := late.LastContact(); d < 20*time.Second {
			t.Errorf("an old message makes its views %v old", d)
		}
		l.reconnect(late.cfg.NodeID)
		eventually(t, "fresh views", func() bool { return late.LastContact() < time.Second })
		l.end(t)
	})
}

// A leader that was replaced without noticing still believes that it leads. It must not report its
// data as fresh.
func TestFreshness_OfALeaderThatWasReplaced(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		old := l.nodes[l.leaderOf(t, ids...)]
		next := l.nodes[followers(old.cfg.NodeID, ids)[0]]
		l.cut(old.cfg.NodeID)
		next.transport.Campaign()
		propose(t, next.Node, write(1))
		committed := time.Now()
		<-time.After(old.Node.cfg.LeaseTimeout / 2)
		if !old.IsLeader() || has(t, old.Node, 1) {
			t.Fatal("it has noticed the election")
		}
		if age, least := old.LastContact(), time.Since(committed); age < least {
			t.Errorf("its views are said to be %v old, but lack a write that was acknowledged %v ago", age, least)
		}
		l.reconnect(old.cfg.NodeID)
	})
}

func TestFreshness_NoticesThatTheMachineWasSuspended(t *testing.T) {
	f := freshness{began: time.Now()}
	f.confirm(time.Now())
	f.wall.Add(-int64(time.Hour)) // the monotonic clock has stopped for an hour
	if age := f.age(); age < 59*time.Minute {
		t.Errorf("the views are said to be %v old", age)
	}
}

// After two of three disks are lost, the third node continues alone. Older
// tokens have another incarnation, and the lost nodes can return only with
// empty disks.
func TestRecover_LeavesOneWorkingMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		for i := range 50 {
			propose(t, l.nodes["n1"].Node, write(i))
		}

		cfgs := map[string]Config{}
		for _, id := range ids {
			cfgs[id] = l.nodes[id].cfg
			if err := l.nodes[id].Snapshot(); err != nil {
				t.Fatal(err)
			}
			propose(t, l.nodes["n2"].Node, write(100))
		}
		// A recovery keeps only what the remaining node has stored.
		eventually(t, "n3 has the last write", func() bool { return has(t, l.nodes["n3"].Node, 100) })

		cluster, _ := l.nodes["n3"].Store().Cluster()
		for _, id := range ids {
			l.kill(id)
		}
		got, err := Recover(cfgs["n3"])
		if err != nil || got.Incarnation <= 1 || fmt.Sprint(got.Lost) != "[n1 n2]" {
			t.Fatalf("got %+v, %v; want an incarnation above 1 and the lost members n1 and n2", got, err)
		}

		n := l.start(t, cfgs["n3"])
		l.awaitReady(t, "n3")
		if id, incarnation := n.Store().Cluster(); id != cluster || incarnation != got.Incarnation {
			t.Errorf("got cluster %s with incarnation %d, want %s with %d", id, incarnation, cluster, got.Incarnation)
		}
		if !has(t, n, 49) || !has(t, n, 100) {
			t.Error("the recovered node lacks writes that it had stored")
		}
		propose(t, n, write(200))

		l.start(t, cfgs["n1"]) // it still has its disk
		<-time.After(15 * time.Second)
		if l.nodes["n1"].Ready() {
			t.Error("a member of before the recovery serves")
		}
		_, err = l.nodes["n1"].memberOf(n.Info(), n.addr()).Join(t.Context(), l.nodes["n1"].joiner.joinRequest())
		wantRejection(t, err, joinRejected, "recovered from a lost majority")

		l.kill("n1")
		cfg := cfgs["n1"]
		cfg.Disk = labDisk()
		l.start(t, cfg)
		l.awaitReady(t, "n1")
		l.awaitVoters(t, "n1", "n1", "n3")

		// A restart must not change the incarnation again.
		l.kill("n3")
		l.start(t, cfgs["n3"])
		l.awaitReady(t, "n3")
		if _, incarnation := l.nodes["n3"].Store().Cluster(); incarnation != got.Incarnation {
			t.Errorf("got incarnation %d after a restart, want that of the recovery", incarnation)
		}
		l.end(t)
	})
}

func TestRecover_InterruptedIsNotForgotten(t *testing.T) {
	cfg := harness.Must(testConfig(fastDir(t)).withDefaults())
	n := open(t, cfg)
	propose(t, n, write(1))
	closed(t, n)
	n = unstarted(cfg)
	harness.Must(0, errors.Join(n.beginRecovery(nil), n.disk.Close()))
	if n, err := Start(cfg); err == nil {
		n.Close()
		t.Fatal("it starts")
	}
	r, err := Recover(cfg)
	if err != nil || r.Incarnation <= 1 {
		t.Fatal(r, err)
	}
	n = open(t, cfg)
	if _, incarnation := n.Store().Cluster(); incarnation != r.Incarnation || !has(t, n, 1) {
		t.Errorf("got incarnation %d, want that of the recovery, and tuple 1", incarnation)
	}
	if id := n.disk.Identity.Get(); id.RecoveryEpoch == 0 || id.Recovery != nil {
		t.Errorf("got identity %+v, want a generation and no pending recovery", id)
	}
}

func TestRecover_RejectsAnEmptyDir(t *testing.T) {
	if _, err := Recover(testConfig(fastDir(t))); err == nil {
		t.Error("an empty dir is recovered")
	}
	cfg := testConfig(fastDir(t))
	open(t, cfg)
	if _, err := Recover(cfg); !errors.Is(err, ErrLocked) {
		t.Errorf("the dir of a running node: %v, want ErrLocked", err)
	}
}

// The first leader that contacts a starting node may already have been replaced. So the node must
// not become ready until a majority has confirmed that leader.
func TestFreshness_AtTheStartNeedsAMajority(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.nodes[l.leaderOf(t, ids...)]
		late := followers(leader.cfg.NodeID, ids)[0]
		propose(t, leader.Node, write(1))
		<-time.After(time.Second)
		cfg, last := l.nodes[late].cfg, logAt(t, leader.Node, leader.raft.LastIndex())
		l.stop(late)
		propose(t, leader.Node, write(2))
		<-time.After(time.Second)
		n := l.start(t, cfg)
		l.cut(late)
		_, wire := raft.NewInmemTransport("old")
		wire.Connect("late", l.transports[cfg.AdvertiseAddr])
		var resp raft.AppendEntriesResponse
		err := wire.AppendEntries(raft.ServerID(late), "late", &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.cfg.NodeID), Addr: []byte(leader.addr())},
			Term:      leader.raft.CurrentTerm(), PrevLogEntry: last.Index, PrevLogTerm: last.Term, LeaderCommitIndex: last.Index,
		}, &resp)
		if err != nil || !resp.Success {
			t.Fatal(resp, err)
		}
		<-time.After(100 * time.Millisecond)
		if has(t, n, 2) || n.Ready() || n.LastContact() < time.Second {
			t.Errorf("it is ready: %v; its views are said to be %v old", n.Ready(), n.LastContact())
		}
		l.reconnect(late)
		l.awaitReady(t, late)
	})
}

// Heartbeats use other connections than the pipeline, so no election would rescue a follower whose pipeline
// stays broken. The writes are steady, so that the leader never sends the empty requests of an idle cluster.
func TestCatchUp_IsPromptAfterAConnectionReset(t *testing.T) {
	const interval, limit = labCommitTimeout / 5, 100 * time.Millisecond
	labTest(t, func(t *testing.T, l *lab) {
		l.network = newLabNetwork(func(*Node, Batch) {})
		ids := l.startThree(t, nil)
		<-time.After(3 * time.Second) // The members finish announcing themselves.
		leader := l.nodes[l.leaderOf(t, ids...)].Node
		for _, reset := range append(followers(leader.cfg.NodeID, ids), leader.cfg.NodeID) {
			synctest.Wait() // No request is in flight, so only a failed send can reveal the reset.
			began, failedSends := time.Now(), l.network.failedSends.Load()
			l.resetConns(reset)
			var want uint64
			for i := 0; time.Since(began) < limit; i++ {
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				out, err := leader.Propose(ctx, write(i))
				cancel()
				if err != nil {
					t.Fatalf("a write fails after a reset of the connections of %s: %v", reset, err)
				}
				want = out.Revision
				<-time.After(interval)
			}
			for _, id := range ids {
				if got := l.nodes[id].raft.LastIndex(); got < want {
					t.Fatalf("%v after a reset of the connections of %s, the log of %s ends at %d, want %d", limit, reset, id, got, want)
				}
			}
			// There are no pipelines under the race detector; see labTransport.
			if l.network.failedSends.Load() == failedSends && !harness.UnderRace {
				t.Errorf("no send failed after a reset of the connections of %s", reset)
			}
		}
	})
}
