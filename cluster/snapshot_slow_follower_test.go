package cluster

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
)

// A joining node becomes ready although writers fill the log while it loads the
// snapshot: the leader keeps the log behind that snapshot, unless its disk
// fills up.
func TestSlowFollower_GetsTheLogBehindItsSnapshot(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates minutes of writes")
	}

	labTest(t, func(t *testing.T, l *lab) {
		var free, sent atomic.Int32
		free.Store(100)
		ids := l.startThree(t, func(c *Config) {
			c.TrailingBytes, c.SnapshotBytes = 1, 100_000
			c.FreeDisk = func() (int64, int64, error) { return int64(free.Load()) << 30, 100 << 30, nil }
		})
		leader := l.nodes[l.leaderOf(t, ids...)].Node

		next := 0
		fill := func() {
			for before := leader.Status().SnapshotIndex; leader.Status().SnapshotIndex == before; next++ {
				c := write(next)
				c.Updates[0].Tuple.Object.ID += strings.Repeat("x", 500) // some 150 writes fill the log
				propose(t, leader, c)
			}
		}
		fill()

		// Nodes load a snapshot more slowly than the cluster writes two more.
		slowly := func() {
			sent.Add(1)
			fill()
			fill()
			<-time.After(time.Second)
		}
		l.beforeInstall.Store(&slowly)

		l.start(t, l.config("n4", "n1"))
		l.awaitReady(t, "n4")
		// If the leader was about to delete log entries when the transfer started, it takes two.
		if n := sent.Load(); n > 2 {
			t.Errorf("the leader sent %d snapshots, want at most 2", n)
		}

		<-time.After(time.Minute)
		caughtUp := leader.Status().LastLogIndex
		fill()
		eventually(t, "the log is let go of when n4 has caught up", func() bool {
			first, err := leader.disk.Log.FirstIndex()
			return err == nil && first >= caughtUp-disk.MinTrailingLogs
		})

		free.Store(49)
		before := sent.Load()
		l.start(t, l.config("n5", "n1"))
		eventually(t, "snapshots for n5", func() bool { return sent.Load() > before+2 })
		if l.nodes["n5"].Ready() {
			t.Error("the log is kept although the disk fills up")
		}
		free.Store(51)
		l.awaitReady(t, "n5")
	})
}
