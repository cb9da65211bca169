package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
)

// Raft takes no snapshot while it transfers leadership.
func TestCompact_RaisesNoAlarmDuringALeadershipTransfer(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		var log lines
		ids := l.startThree(t, func(c *Config) {
			c.SnapshotBytes = 20_000
			c.Logger = log.logger()
		})
		leader := l.leaderOf(t, ids...)
		n := l.nodes[leader]

		// A real failure raises the alarm. It also fixes the time of the next attempt.
		snapshots := n.cfg.Disk.Snapshots.(*memorySnapshots)
		snapshots.isFailing.Store(true)
		for i := 0; !n.disk.Log.IsFull(); i++ {
			propose(t, n.Node, enlarged(write(i)))
		}
		synctest.Wait()
		if len(log.matching("cannot compact")) != 1 {
			t.Fatal("got no alarm for a real failure, want one")
		}
		snapshots.isFailing.Store(false)
		n.alarms.Clear(commitlog.AlarmSnapshotFailed)

		<-time.After(snapshotRetryInterval - 500*time.Millisecond)
		defer l.hang(leader)()
		if _, err := n.TransferLeadership(t.Context(), followers(leader, ids)[0]); err == nil || !n.disk.Log.IsFull() {
			t.Fatalf("the transfer has not prevented the snapshot; its error is %v", err)
		}

		eventually(t, "the snapshot is retried", func() bool { return !n.disk.Log.IsFull() })
		if got := log.matching("cannot compact"); len(got) != 1 {
			t.Errorf("got the alarms %q, want only the first", got)
		}
	})
}
