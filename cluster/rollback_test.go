package cluster

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
)

func admitEveryAck(raft.ServerID, uint64, logPosition) bool { return true }

// olderCopy restarts the node id, and returns its configuration with a copy of its disk at that
// moment. A node that starts from the copy accepts no entries until the test raises room.
func (l *lab) olderCopy(t *testing.T, id string) (older Config, room *atomic.Int64) {
	t.Helper()
	cfg := l.nodes[id].cfg
	l.kill(id)
	room = new(atomic.Int64)
	older = cfg
	older.Disk = copyOf(t, cfg.Disk)
	older.FreeDisk = func() (int64, int64, error) { return room.Load(), 1 << 40, nil }
	l.start(t, cfg)
	l.awaitReady(t, id)
	return older, room
}

// The write is stored on the leader and one follower. After that follower has forgotten it, the two
// followers must not elect a leader.
func TestRollback_FollowerDoesNotVoteUntilItHasCaughtUp(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		victim, lagging := followers(leader, ids)[0], followers(leader, ids)[1]
		older, room := l.olderCopy(t, victim)
		l.blockRaft(leader, lagging)
		propose(t, l.nodes[leader].Node, write(1))
		l.kill(victim)
		n := l.start(t, older)
		eventually(t, "the alarm", func() bool { return isAlarmActive(n, member.AlarmRolledBack) })

		// The notice survives a restart at which the leader cannot repeat it.
		l.cut(leader)
		l.kill(victim)
		room.Store(1 << 40)
		n = l.start(t, older)
		<-time.After(20 * time.Second)
		if n.IsLeader() || l.nodes[lagging].IsLeader() {
			t.Fatal("the followers have elected a leader that lacks an acknowledged write")
		}
		if r := n.termReport(); r != (TermReport{}) || !isAlarmActive(n, member.AlarmRolledBack) {
			t.Errorf("got the report %+v and the alarms %v, want no report and an alarm", r, n.Status().Alarms)
		}

		l.heal()
		eventually(t, "the follower has caught up", func() bool { return n.Ready() && has(t, n, 1) && len(n.Status().Alarms) == 0 })
		l.awaitVoters(t, victim, ids...)
		// It votes again.
		leader = l.leaderOf(t, ids...)
		l.kill(leader)
		l.leaderOf(t, except(ids, leader)...)
	})
}

func TestRollback_FollowerConfirmsNoReads(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.nodes[l.leaderOf(t, ids...)].Node
		victim, other := followers(leader.cfg.NodeID, ids)[0], followers(leader.cfg.NodeID, ids)[1]
		older, room := l.olderCopy(t, victim)
		propose(t, leader, write(1))
		<-time.After(time.Second)
		l.kill(victim)
		n := l.start(t, older)
		eventually(t, "the alarm", func() bool { return isAlarmActive(n, member.AlarmRolledBack) })
		// Forget the acknowledgments, as a new leader would.
		leader.transport.acks.forget(raft.ServerID(victim))
		l.cut(other)
		<-time.After(time.Second)
		for _, asked := range []*Node{leader, n} {
			if _, err := asked.ReadIndex(t.Context()); !errors.Is(err, ErrNotLeader) {
				t.Errorf("a read on %s: got %v, want ErrNotLeader", asked.cfg.NodeID, err)
			}
		}
		room.Store(1 << 40)
		eventually(t, "the follower confirms reads", func() bool {
			_, err := leader.ReadIndex(t.Context())
			return err == nil
		})
		l.heal()
	})
}

// Of five voters, the leader and one follower store a write. That follower forgets it, and another one
// stores it. Raft counts three copies, but there are only two.
func TestRollback_ForgottenAcknowledgmentCommitsNothing(t *testing.T) {
	slowClusterTest(t, 5, func(t *testing.T, c *slowCluster) {
		leader := c.nodes[c.leader].Node
		victim, second := c.followers[0], c.followers[1]
		older, room := c.olderCopy(t, victim)
		// These followers keep answering heartbeats, but store nothing.
		for _, id := range c.followers[1:] {
			c.disks[id].set(hanging)
		}
		pending := must(leader.Submit(t.Context(), write(1)))
		<-time.After(200 * time.Millisecond)
		// The first entry that lacks a majority is the write, or a command of the leader just before it.
		index := leader.raft.CommitIndex() + 1
		c.kill(victim)
		n := c.start(t, older)
		eventually(t, "the alarm", func() bool { return isAlarmActive(n, member.AlarmRolledBack) })
		c.disks[second].set(0)
		<-time.After(3 * time.Second)
		if got := c.nodes[second].raft.LastIndex(); got < index || leader.raft.CommitIndex() >= index {
			t.Fatalf("the second follower has entry %d and the commit index is %d, want entry %d to be stored but not committed", got, leader.raft.CommitIndex(), index)
		}
		room.Store(1 << 40)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := pending.Wait(ctx); err != nil {
			t.Errorf("after the follower has caught up: got %v, want no error", err)
		}
	})
}

func TestRollback_NoAlarmAfterRestartsOrReplacement(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		var log lines
		ids := l.startThree(t, func(c *Config) { c.Logger, c.TrailingBytes = log.logger(), 1 })
		leader := l.nodes[l.leaderOf(t, ids...)].Node
		id := followers(leader.cfg.NodeID, ids)[0]
		cfg := l.nodes[id].cfg
		for range 2 {
			l.kill(id)
			for i := range 2 * minTrailingLogs {
				propose(t, leader, write(i))
			}
			must(0, leader.Snapshot())
			l.start(t, cfg)
			l.awaitReady(t, id)
		}
		l.kill(id)
		must(0, leader.RemoveNode(t.Context(), id, false))
		cfg.Disk, cfg.BootstrapExpect = labDisk(), 0
		l.start(t, cfg)
		l.awaitReady(t, id)
		if got := log.matching("forgotten"); len(got) > 0 {
			t.Errorf("got %q, want no report of a rollback", got)
		}
	})
}

func TestRollback_AlarmOutlastsAQuickCatchUp(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		victim := followers(leader, ids)[0]
		older, room := l.olderCopy(t, victim)
		propose(t, l.nodes[leader].Node, write(1))
		<-time.After(time.Second)
		l.kill(victim)
		room.Store(1 << 40)
		n := l.start(t, older)
		<-time.After(10 * time.Second)
		if r := n.termReport(); r == (TermReport{}) || n.eligibility.strictest() != unrestricted || !isAlarmActive(n, member.AlarmRolledBack) {
			t.Errorf("got the report %+v and the alarms %v, want a node that votes and may lead, and an alarm", r, n.Status().Alarms)
		}
		eventually(t, "the alarm ends", func() bool { return !isAlarmActive(n, member.AlarmRolledBack) })
	})
}
