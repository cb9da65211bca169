package cluster

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/test/harness"
)

// olderCopy restarts the node id, and returns its configuration with a copy of its disk at that moment.
func (l *lab) olderCopy(t *testing.T, id string) Config {
	t.Helper()
	cfg := l.nodes[id].cfg
	l.kill(id)
	older := cfg
	older.Disk = copyOf(t, cfg.Disk)
	l.start(t, cfg)
	l.awaitReady(t, id)
	return older
}

// The write is stored on the leader and one follower. After that follower has forgotten it, the two
// followers must not elect a leader.
func TestRollback_StopsTheFollowerPermanently(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		victim, lagging := followers(leader, ids)[0], followers(leader, ids)[1]
		older := l.olderCopy(t, victim)
		l.blockRaft(leader, lagging)
		propose(t, l.nodes[leader].Node, write(1))
		l.kill(victim)
		n := l.start(t, older)
		eventually(t, "the follower stops", func() bool { return n.Err() != nil })

		// Even before its process exits, the node neither votes nor confirms reads.
		l.cut(leader)
		<-time.After(20 * time.Second)
		if n.IsLeader() || l.nodes[lagging].IsLeader() || n.termReport() != (TermReport{}) {
			t.Fatal("the follower still takes part, although it lacks an acknowledged write")
		}
		l.heal()
		l.replace(t, victim, "lacks the entries")
		if !has(t, l.running(victim), 1) {
			t.Error("the new node lacks the write")
		}
	})
}

func TestRollback_IsNotSuspectedAfterRestartsOrReplacement(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		var log lines
		ids := l.startThree(t, func(c *Config) { c.Logger, c.TrailingBytes = log.logger(), 1 })
		leader := l.nodes[l.leaderOf(t, ids...)].Node
		id := followers(leader.cfg.NodeID, ids)[0]
		cfg := l.nodes[id].cfg
		for range 2 {
			l.kill(id)
			for i := range 2 * disk.MinTrailingLogs {
				propose(t, leader, write(i))
			}
			harness.Must(0, leader.Snapshot())
			l.start(t, cfg)
			l.awaitReady(t, id)
		}
		l.kill(id)
		harness.Must(0, leader.RemoveNode(t.Context(), id, false))
		cfg.Disk, cfg.BootstrapExpect = labDisk(), 0
		l.start(t, cfg)
		l.awaitReady(t, id)
		if got := log.matching("must be replaced"); len(got) > 0 {
			t.Errorf("got %q, want no report of a rollback", got)
		}
	})
}
