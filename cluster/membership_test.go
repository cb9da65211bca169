package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/proto/apierr"
)

// wantRejection checks that err is a *RejectedError with that reason.
func wantRejection(t *testing.T, err error, reason apierr.Reason, message string) {
	t.Helper()
	var rejected *RejectedError
	if !errors.As(err, &rejected) || rejected.Reason != reason || !strings.Contains(rejected.Message, message) {
		t.Errorf("got %v; want %s with %q", err, reason, message)
	}
}

// startAndJoin starts n1 alone and lets n2 and n3 join.
func (l *lab) startAndJoin(t *testing.T) []string {
	t.Helper()
	l.start(t, l.config("n1"))
	l.start(t, l.config("n2", "n1"))
	l.start(t, l.config("n3", "n1", "n2"))
	ids := []string{"n1", "n2", "n3"}
	l.awaitReady(t, ids...)
	l.awaitVoters(t, "n1", ids...)
	return ids
}

func TestJoin_FreshNodesBecomeVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		start := time.Now()
		ids := l.startAndJoin(t)
		t.Log("three voters after", time.Since(start))
		for i, id := range ids {
			propose(t, l.nodes[id].Node, write(i))
		}
		l.kill("n1")
		l.leaderOf(t, "n2", "n3")
		propose(t, l.nodes["n2"].Node, write(7))
		l.end(t)
	})
}

func TestJoin_NonvoterStaysOneUntilPromoted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		l.start(t, l.config("n1"))
		cfg := l.config("r1", "n1")
		cfg.Nonvoter = true
		r1 := l.start(t, cfg)
		l.awaitReady(t, "n1", "r1")
		<-time.After(10 * time.Second)
		l.awaitVoters(t, "r1", "n1")
		propose(t, r1, write(1))
		if err := r1.PromoteNode(t.Context(), "r1"); err != nil {
			t.Fatal(err)
		}
		l.awaitVoters(t, "r1", "n1", "r1")
		if err := r1.DemoteNode(t.Context(), "r1", false); err != nil {
			t.Fatal(err)
		}
		l.awaitVoters(t, "r1", "n1")
		l.kill("r1")
		l.start(t, cfg)
		l.awaitReady(t, "r1")
		<-time.After(10 * time.Second)
		l.awaitVoters(t, "r1", "n1")
		l.end(t)
	})
}

func TestJoin_SameDiskComesBackUnderANewAddress(t *testing.T) {
	skipKnownRace(t)
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startAndJoin(t)
		for _, id := range ids { // leader and followers
			cfg := l.nodes[id].cfg
			l.kill(id)
			cfg.AdvertiseAddr, cfg.Join = id+"-moved:7", ids
			n := l.start(t, cfg)
			l.awaitReady(t, id)
			eventually(t, "the new address is known", func() bool {
				m, _ := n.member(id)
				return string(m.Address) == cfg.AdvertiseAddr && n.joiner.announced.Load()
			})
			propose(t, n, write(1))
		}
		l.end(t)
	})
}

// A node whose disk was replaced has forgotten its vote and could vote twice in a term. It must be rejected
// until its old membership is removed.
func TestJoin_WipedDiskIsRejectedUntilRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		l.startAndJoin(t)
		cfg := l.nodes["n3"].cfg
		l.kill("n3")
		cfg.Disk = labDisk()
		wiped := l.start(t, cfg)
		<-time.After(20 * time.Second)
		if wiped.transport.Stage() != Fresh || wiped.Ready() || wiped.raft.LastIndex() > 0 {
			t.Errorf("stage %s, ready %v, log up to %d", wiped.transport.Stage(), wiped.Ready(), wiped.raft.LastIndex())
		}
		requestedAt := l.nodes[l.leaderOf(t, "n1", "n2")]
		_, err := wiped.memberOf(requestedAt.Info(), requestedAt.addr()).Join(t.Context(), wiped.joiner.joinRequest())
		wantRejection(t, err, joinRejected, "another data directory")
		if !strings.Contains(fmt.Sprint(err), "pemba cluster remove n3") {
			t.Errorf("it does not say what to do: %v", err)
		}

		// n1 and n2 are the whole quorum, and n3's vote must not be needed.
		leader := l.leaderOf(t, "n1", "n2")
		l.cut(followers(leader, []string{"n1", "n2"})[0])
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if _, err := l.nodes[leader].Propose(ctx, write(1)); err == nil {
			t.Error("a wiped disk has made up a quorum")
		}
		l.reconnect(followers(leader, []string{"n1", "n2"})[0])
		l.leaderOf(t, "n1", "n2")

		if err := l.nodes["n1"].RemoveNode(t.Context(), "n3", false); err != nil {
			t.Fatal(err)
		}
		l.awaitReady(t, "n3")
		l.awaitVoters(t, "n3", "n1", "n2", "n3")
		l.end(t)
	})
}

func TestRemove_NodeStopsAndCannotRejoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startAndJoin(t)
		victim := followers(l.leaderOf(t, ids...), ids)[0]
		n := l.nodes[victim]
		if err := n.RemoveNode(t.Context(), victim, false); err != nil {
			t.Fatal(err)
		}
		<-n.Failed()
		if !errors.Is(n.Err(), ErrRemoved) {
			t.Errorf("got %v, want ErrRemoved", n.Err())
		}
		l.kill(victim)
		n.cfg.Join = ids
		again := l.start(t, n.cfg)
		<-again.Failed()
		if !errors.Is(again.Err(), ErrRemoved) {
			t.Errorf("got %v, want ErrRemoved", again.Err())
		}
		l.kill(victim)
		rest := followers(victim, ids)
		l.awaitVoters(t, rest[0], rest...)
		l.end(t)
	})
}

// A removed node still receives requests, and its writes wait for a leader until it stops.
func TestRemove_NodeStopsAsSoonAsItLosesItsLeader(t *testing.T) {
	t.Run("connected", func(t *testing.T) { testRemovedNodeStops(t, false) })
	t.Run("misses the new configuration", func(t *testing.T) { testRemovedNodeStops(t, true) })
}

func testRemovedNodeStops(t *testing.T, missesConfiguration bool) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startAndJoin(t)
		leader := l.leaderOf(t, ids...)
		victim := followers(leader, ids)[0]
		n := l.nodes[victim]
		eventually(t, "the node has announced itself", n.joiner.announced.Load)
		if missesConfiguration {
			l.blockRaft(leader, victim)
		}
		if err := l.nodes[leader].RemoveNode(t.Context(), victim, false); err != nil {
			t.Fatal(err)
		}
		removed := time.Now()
		<-n.Failed()
		// A follower notices a silent leader within three heartbeat timeouts.
		if took, limit := time.Since(removed), 3*n.Node.cfg.HeartbeatTimeout+2*joinInterval; took > limit || !errors.Is(n.Err(), ErrRemoved) {
			t.Errorf("the node stopped after %v with %v, want ErrRemoved within %v", took, n.Err(), limit)
		}
		l.kill(victim)
	})
}

// A node can be elected after its removal was recorded. With two voters, the other node cannot take over without its vote.
func TestRemove_IsCanceledIfTheNodeIsElected(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		victim := l.leaderOf(t, ids...)
		n, others := l.nodes[victim], followers(victim, ids)
		eventually(t, "the node has announced itself", n.joiner.announced.Load)
		if err := n.RemoveNode(t.Context(), others[1], true); err != nil {
			t.Fatal(err)
		}
		l.kill(others[1])
		r, _, err := n.memberRecord(victim)
		r.Removed = true
		if err := errors.Join(err, n.membership.setMember(victim, &r)); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the removal is canceled", func() bool {
			r, _, err := n.memberRecord(victim)
			return err == nil && !r.Removed
		})
		if err := l.nodes[others[0]].RemoveNode(t.Context(), victim, true); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the removed node stops", func() bool { return errors.Is(n.Err(), ErrRemoved) })
		l.kill(victim)
		propose(t, l.nodes[others[0]].Node, write(1))
	})
}

// Another voter can fail between the start of a removal and its completion.
func TestRemove_InterruptedIsCanceled(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startAndJoin(t)
		leader := l.nodes[l.leaderOf(t, ids...)].Node
		others := followers(leader.cfg.NodeID, ids)
		alive, dead := others[0], others[1]
		l.kill(dead)
		for _, id := range []string{alive, dead} {
			r, _, err := leader.memberRecord(id)
			r.Removed = true
			if err := errors.Join(err, leader.membership.setMember(id, &r)); err != nil {
				t.Fatal(err)
			}
			eventually(t, "the removal is canceled", func() bool {
				r, _, err := leader.memberRecord(id)
				return err == nil && !r.Removed
			})
		}
		l.awaitVoters(t, alive, ids...)
		propose(t, leader, write(1))
	})
}

// If a leader stops during a removal, the ID must remain usable and removable.
func TestRemove_InterruptedLeavesTheIDFree(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startAndJoin(t)
		leader := l.nodes[l.leaderOf(t, ids...)].Node
		victim := followers(leader.cfg.NodeID, ids)[0]
		cfg := l.nodes[victim].cfg
		r, _, err := leader.memberRecord(victim)
		if err != nil {
			t.Fatal(err)
		}
		leader.membership.lock <- struct{}{}
		r.Removed = true
		if err := leader.membership.setMember(victim, &r); err != nil {
			t.Fatal(err)
		}
		if err := leader.raft.RemoveServer(raft.ServerID(victim), 0, 0).Error(); err != nil {
			t.Fatal(err)
		}
		leader.membership.unlockMembership()
		old := l.nodes[victim]
		<-old.Failed()
		if !errors.Is(old.Err(), ErrRemoved) {
			t.Error(old.Err())
		}
		l.kill(victim)
		cfg.Disk = labDisk()
		cfg.Join = followers(victim, ids)
		l.start(t, cfg)
		l.awaitReady(t, victim)
		l.awaitVoters(t, victim, ids...)
	})
}

// A node that was accepted and then lost its disk can be removed.
func TestRemove_NodeThatWasAcceptedButNeverJoined(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		l.startAndJoin(t)
		leader := l.nodes[l.leaderOf(t, "n1", "n2", "n3")].Node
		if err := leader.membership.setMember("n4", &record{Disk: "lost", Addr: "n4:7", Voter: true, Level: 1}); err != nil {
			t.Fatal(err)
		}
		l.start(t, l.config("n4", "n1"))
		<-time.After(10 * time.Second)
		if l.nodes["n4"].transport.Stage() != Fresh {
			t.Error("another disk is accepted")
		}
		if err := l.nodes["n2"].RemoveNode(t.Context(), "n4", false); err != nil {
			t.Fatal(err)
		}
		l.awaitReady(t, "n4")
		l.awaitVoters(t, "n4", "n1", "n2", "n3", "n4")
	})
}

func TestRemove_StopsANodeThatMissedItsAcceptance(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startAndJoin(t)
		leader := l.nodes[l.leaderOf(t, ids...)].Node
		// Nothing responds at this address, so the node stays fresh.
		cfg := l.config("n4", "n5")
		n := l.start(t, cfg)
		if err := leader.membership.setMember("n4", &record{Disk: n.disk.Identity.Get().DiskID, Addr: "n4:7", Voter: true, Level: 1}); err != nil {
			t.Fatal(err)
		}
		if err := leader.RemoveNode(t.Context(), "n4", false); err != nil {
			t.Fatal(err)
		}
		l.stop("n4")
		cfg.Join = ids
		n = l.start(t, cfg)
		<-time.After(10 * time.Second)
		if err := n.Err(); !errors.Is(err, ErrRemoved) {
			t.Errorf("the node stopped with %v, want ErrRemoved", err)
		}
		l.kill("n4")
	})
}

func TestRemove_LeaderTransfersLeadershipFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startAndJoin(t)
		old := l.leaderOf(t, ids...)
		n := l.nodes[old]
		if err := n.RemoveNode(t.Context(), old, false); err != nil {
			t.Fatal(err)
		}
		rest := followers(old, ids)
		if now := l.leaderOf(t, rest...); now == old {
			t.Error("it still leads")
		}
		<-n.Failed()
		l.kill(old)
		propose(t, l.nodes[rest[0]].Node, write(1))
		l.awaitVoters(t, rest[0], rest...)
		l.end(t)
	})
}

// A new leader has not noticed yet that the old leader is down. It must still reject the removal of the other
// voter, because no majority would remain.
func TestOperations_RejectWhatWouldStopTheClusterJustAfterAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startAndJoin(t)
		old := l.leaderOf(t, ids...)
		rest := followers(old, ids)
		l.kill(old)
		leader := l.leaderOf(t, rest...)
		other := followers(leader, rest)[0]
		wantRejection(t, l.nodes[leader].RemoveNode(t.Context(), other, false), "QUORUM_AT_RISK", "not a majority")
		wantRejection(t, l.nodes[leader].DemoteNode(t.Context(), other, false), "QUORUM_AT_RISK", "not a majority")
		l.end(t)
	})
}

func TestOperations_RejectWhatWouldStopTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startAndJoin(t)
		leader := l.leaderOf(t, ids...)
		rest := followers(leader, ids)
		n := l.nodes[leader]
		wantRejection(t, n.RemoveNode(t.Context(), "n9", false), "NODE_NOT_FOUND", "")
		wantRejection(t, n.PromoteNode(t.Context(), "n9"), "NODE_NOT_FOUND", "")
		_, err := n.TransferLeadership(t.Context(), "n9")
		wantRejection(t, err, "NODE_NOT_FOUND", "")
		l.cut(rest[0])
		<-time.After(5 * time.Second)
		wantRejection(t, n.RemoveNode(t.Context(), rest[1], false), "QUORUM_AT_RISK", "not a majority")
		wantRejection(t, n.DemoteNode(t.Context(), rest[1], false), "QUORUM_AT_RISK", "not a majority")
		_, err = n.TransferLeadership(t.Context(), rest[0])
		wantRejection(t, err, "NODE_UNREACHABLE", "")
		// The unresponsive node may be removed.
		if err := n.RemoveNode(t.Context(), rest[0], false); err != nil {
			t.Error(err)
		}
		l.kill(rest[0])
		if err := n.DemoteNode(t.Context(), rest[1], true); err != nil {
			t.Error(err)
		}
		wantRejection(t, n.RemoveNode(t.Context(), leader, true), "QUORUM_AT_RISK", "last voter")
		_, err = n.TransferLeadership(t.Context(), "")
		wantRejection(t, err, "QUORUM_AT_RISK", "only voter")
		l.end(t)
	})
}

func TestTransfer_WorksFromAnyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startAndJoin(t)
		for _, requestedAt := range ids {
			for _, to := range ids {
				got, err := l.nodes[requestedAt].TransferLeadership(t.Context(), to)
				if err != nil || got != to {
					t.Errorf("asked %s for %s: %s, %v", requestedAt, to, got, err)
				}
				l.leaderOf(t, ids...)
			}
		}
		l.end(t)
	})
}

func TestReconcile_RemovesTheDeadButKeepsThreeVoters(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates minutes of a cluster")
	}
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		change := func(c Config) Config {
			c.DeadVoterTimeout, c.DeadNonvoterAfter = time.Minute, 2*time.Minute
			return c
		}
		l.start(t, change(l.config("n1")))
		for _, id := range []string{"n2", "n3", "n4"} {
			l.start(t, change(l.config(id, "n1")))
		}
		r := l.config("r1", "n1")
		r.Nonvoter = true
		l.start(t, r)
		l.awaitReady(t, "n1", "n2", "n3", "n4", "r1")
		l.awaitVoters(t, "n1", "n1", "n2", "n3", "n4")
		l.kill("n4")
		l.kill("r1")
		<-time.After(90 * time.Second)
		l.awaitVoters(t, "n1", "n1", "n2", "n3")
		if _, ok := l.nodes["n1"].member("r1"); !ok {
			t.Error("a nonvoter is removed too early")
		}
		<-time.After(40 * time.Second)
		if _, ok := l.nodes["n1"].member("r1"); ok {
			t.Error("a dead nonvoter is still a member")
		}
		l.kill("n3")
		<-time.After(5 * time.Minute)
		l.awaitVoters(t, "n1", "n1", "n2", "n3")
		l.end(t)
	})
}

func TestNodes_HashesAgreeDuringWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startAndJoin(t)
		ctx, stop := context.WithCancel(t.Context())
		for i, id := range ids {
			go (&ledger{outcomes: map[int]error{}}).work(ctx, t, l.nodes[id].Node, i*1_000_000)
		}
		for range 10 {
			<-time.After(37 * time.Millisecond)
			nodes, err := l.nodes["n2"].HashNodes(t.Context())
			if err != nil || len(nodes) != 3 {
				t.Fatal(nodes, err)
			}
			for _, n := range nodes {
				if n.Problem != "" || n.Hash == nil || *n.Hash != *nodes[0].Hash || !n.Ready || !n.Voter {
					t.Errorf("got %+v, want a ready voter with the same hash as the first node", n)
				}
			}
		}
		stop()
		<-time.After(5 * time.Second)
		l.cut("n3")
		nodes, err := l.nodes["n1"].HashNodes(t.Context())
		if err != nil || len(nodes) != 3 || nodes[2].Problem == "" || nodes[1].Hash == nil || *nodes[1].Hash != *nodes[0].Hash {
			t.Errorf("got %+v, %v; want two nodes with equal hashes and a third with a problem", nodes, err)
		}
		l.reconnect("n3")
		l.leaderOf(t, ids...)
		l.end(t)
	})
}

func TestConfig_RejectsWhatCouldMakeTwoClusters(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"more addresses than 2N-1":  func(c *Config) { c.BootstrapExpect, c.Join = 2, []string{"a", "b", "c", "d"} },
		"expecting without joining": func(c *Config) { c.BootstrapExpect = 3 },
		"a nonvoter that founds":    func(c *Config) { c.BootstrapExpect, c.Nonvoter, c.Join = 3, true, []string{"a"} },
		"no node port":              func(c *Config) { c.Transport, c.Join = nil, []string{"a"} },
		"no discovery":              func(c *Config) { c.Discovery, c.Join = nil, []string{"a"} },
		"plaintext off loopback":    func(c *Config) { c.Transport, c.RaftAddr = nil, "192.0.2.1:7" },
		"nothing to advertise":      func(c *Config) { c.Transport, c.RaftAddr, c.InsecureNodes = nil, "0.0.0.0:7", true },
	} {
		c := testConfig(fastDir(t))
		_, c.Transport = raft.NewInmemTransport("n1")
		c.Peers, c.Discovery = &labPeers{}, &labDiscovery{}
		change(&c)
		if _, err := c.withDefaults(); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}
