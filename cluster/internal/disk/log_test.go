package disk

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestIsFull_FollowsTheSizeOfTheLastSnapshot(t *testing.T) {
	const index = 1_000_000
	for _, c := range []struct {
		snapshot, bytes int64
		entries         uint64
	}{
		{0, 64 << 20, 1 << 16},
		{256 << 20, 64 << 20, 1 << 16},
		{260 << 20, 65 << 20, 65 << 10},
		{24 << 30, 6 << 30, 6 << 20},
	} {
		d := &Disk{opts: Options{SnapshotBytes: 64 << 20}, Snapshots: &Snapshots{current: raft.SnapshotMeta{Size: c.snapshot, Index: index}}}
		isFull := func(bytes int64, entries uint64) bool {
			l := &Log{disk: d, span: logSpan{1, index + entries}, writing: make(chanMutex, 1)}
			l.bytes.Store(bytes)
			return l.IsFull()
		}
		if isFull(c.bytes-1, c.entries-1) || !isFull(c.bytes, 1) || !isFull(1, c.entries) {
			t.Errorf("after a snapshot of %d bytes, the next one is not due at exactly %d bytes or %d entries", c.snapshot, c.bytes, c.entries)
		}
	}
}

// After a snapshot from the leader has emptied the log, the compaction for an earlier local snapshot can run
// concurrently with the first append. It must not be mistaken for the truncation of a suffix.
func TestDeleteRange_OnAnEmptyLogKeepsTheCommandIndex(t *testing.T) {
	l := open(t, nil).Log
	// DeleteRange sees an empty log, but the append has finished by the time it would update the command index.
	l.count(&raft.Log{Index: 201, Type: raft.LogNoop})
	harness.Must(0, l.DeleteRange(0, 36))
	if got := l.LastCommand(201); got != 200 {
		t.Errorf("got the last command at index %d, want 200", got)
	}
}
