package cluster

import (
	"fmt"
	"testing"
	"testing/synctest"
)

// trailingLog must keep at most the requested size. It may keep much less only after the log was
// truncated.
func TestTrailingLog_AgreesWithPlainSum(t *testing.T) {
	const keep, largest = 100_000, 3_000
	for _, truncate := range []bool{false, true} {
		t.Run(fmt.Sprint("truncate=", truncate), func(t *testing.T) {
			rng, tl := newRand(1), trailingLog{keep: keep}
			// sizes[i] is the size of the entry with index i+1.
			var sizes []int64
			written := int64(0)
			for range 10_000 {
				if truncate && rng.IntN(500) == 0 && len(sizes) > 100 {
					sizes = sizes[:len(sizes)-rng.IntN(100)]
					tl.truncate(uint64(len(sizes) + 1))
				}
				size := 1 + rng.Int64N(200)
				if rng.IntN(50) == 0 {
					size = rng.Int64N(largest)
				}
				sizes = append(sizes, size)
				tl.note(uint64(len(sizes)), written)
				written += size
				got, kept := tl.entries(uint64(len(sizes)), written), int64(0)
				for _, s := range sizes[uint64(len(sizes))-got:] {
					kept += s
				}
				if kept > keep {
					t.Fatalf("%d entries are %d bytes", got, kept)
				}
				if least := min(written, keep-keep/trailingSteps-largest); !truncate && kept < least {
					t.Fatalf("%d entries are only %d of %d bytes", got, kept, written)
				}
				if len(tl.marks) > trailingSteps+2 {
					t.Fatalf("got %d marks, want at most trailingSteps+2", len(tl.marks))
				}
			}
		})
	}
}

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
			first, last := must(n.logs.FirstIndex()), must(n.logs.LastIndex())
			all, behind := int64(0), int64(0)
			for i := first; i <= last; i++ {
				size := int64(len(logAt(t, n.Node, i).Data)) + entryOverhead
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
