package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/test/harness"
)

// Followers take their own snapshots and keep as much of the log as the leader.
func TestTrailingLog_FollowersTruncateByBytes(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		const trailing = 50_000
		ids := l.startThree(t, func(c *Config) { c.TrailingBytes, c.SnapshotBytes = trailing, 200_000 })
		n := l.nodes[l.leaderOf(t, ids...)]
		for i := range 4000 { // small and large entries
			c := write(i)
			if i%100 == 0 {
				c.Records = append(c.Records, bulk(i, 5000))
			}
			propose(t, n.Node, c)
		}
		synctest.Wait() // snapshots end, and the log behind them is deleted
		for _, id := range ids {
			n := l.nodes[id]
			if n.Status().SnapshotIndex == 0 {
				t.Errorf("%s has taken no snapshot", id)
			}
			first, last := harness.Must(n.disk.Log.FirstIndex()), harness.Must(n.disk.Log.LastIndex())
			all, behind := int64(0), int64(0)
			for i := first; i <= last; i++ {
				size := int64(len(logAt(t, n.Node, i).Data)) + disk.EntryOverhead
				all += size
				if i <= n.Status().SnapshotIndex {
					behind += size
				}
			}
			if behind > trailing || all < trailing-10_000 {
				t.Errorf("%s keeps %d bytes of log (%d to %d), %d of them behind its snapshot at %d", id, all, first, last, behind, n.Status().SnapshotIndex)
			}
		}
	})
}
