package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
)

// Problems returns the node's own problems, by the rules that package server applies with the default staleness limit.
func (n *Node) Problems() []commitlog.Problem {
	s := n.Status()
	return append(s.NodeStatus().Problems(s.LastContact > 10*time.Second), RaftProblems(s)...)
}

// wantStall makes one write whose caller gives up, and checks that the alarm begins after ten seconds and then lasts.
// It calls eachSecond while it waits.
func wantStall(t *testing.T, n *Node, eachSecond func()) {
	t.Helper()
	began := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := n.Propose(ctx, write(0)); err == nil {
		t.Fatal("the write has committed, want an error")
	}
	for range 40 {
		<-time.After(time.Second)
		eachSecond()
		age, isActive := time.Since(began), isAlarmActive(n, commitlog.AlarmWritesStalled)
		if (isActive && age < 9*time.Second) || (!isActive && age > 12*time.Second) {
			t.Fatalf("got the problems %v after %v, want %s from ten seconds on", n.Problems(), age, commitlog.AlarmWritesStalled)
		}
	}
}

func awaitNoStall(t *testing.T, n *Node) {
	t.Helper()
	eventually(t, "the alarm clears without another write", func() bool { return !isAlarmActive(n, commitlog.AlarmWritesStalled) })
}

func TestStall_HangingDisksChangeNeitherLeaderNorReadiness(t *testing.T) {
	for _, size := range []int{1, 3} {
		slowClusterTest(t, size, func(t *testing.T, c *slowCluster) {
			n := c.nodes[c.leader].Node
			term := n.raft.CurrentTerm()
			c.setAll(hanging)
			wantStall(t, n, func() {
				if _, err := n.ReadIndex(t.Context()); err != nil || !n.Ready() {
					t.Errorf("got the error %v and ready = %v, want reads to continue", err, n.Ready())
				}
			})
			c.requireSameLeader(t, term)
			c.setAll(0)
			awaitNoStall(t, n)
		})
	}
}

func TestStall_FollowerCannotForwardWhileTheLeaderCommits(t *testing.T) {
	slowClusterTest(t, 3, func(t *testing.T, c *slowCluster) {
		leader, follower := c.nodes[c.leader].Node, c.nodes[c.followers[0]].Node
		c.batchDelay.Store(int64(50 * time.Second))
		wantStall(t, follower, func() {
			if _, err := leader.Propose(t.Context(), write(1)); err != nil || len(leader.Problems()) > 0 {
				t.Errorf("got the error %v and the problems %v on the leader, want neither", err, leader.Problems())
			}
		})
		c.batchDelay.Store(0)
		awaitNoStall(t, follower)
	})
}

func TestStall_NoLeader(t *testing.T) {
	slowClusterTest(t, 3, func(t *testing.T, c *slowCluster) {
		n := c.nodes[c.followers[0]].Node
		c.cut(c.followers[0])
		eventually(t, "the node has no leader", func() bool { return !n.HasLeader() })
		wantStall(t, n, func() {})
		c.heal()
		awaitNoStall(t, n)
	})
}

func TestStall_ShortFaultRaisesNoAlarm(t *testing.T) {
	slowClusterTest(t, 3, func(t *testing.T, c *slowCluster) {
		n := c.nodes[c.followers[0]].Node
		c.cut(c.followers[0])
		c.longestOutage(t, c.followers[0], 2*time.Second)
		c.heal()
		<-time.After(30 * time.Second)
		if got := n.Health().AlarmsRaised[commitlog.AlarmWritesStalled]; got != 0 {
			t.Errorf("got %d alarms, want none", got)
		}
	})
}
