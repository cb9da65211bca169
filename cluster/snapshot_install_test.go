package cluster

import (
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/test/harness"
)

// sendSnapshot sends a snapshot as a leader does.
func sendSnapshot(t *testing.T, l *lab, from, to string, meta *raft.SnapshotMeta, term uint64) raft.InstallSnapshotResponse {
	t.Helper()
	_, content, err := l.nodes[from].disk.Snapshots.Open(meta.ID)
	if err != nil {
		t.Fatal(err)
	}
	defer content.Close()
	sender, receiver := l.nodes[from], l.nodes[to]
	var resp raft.InstallSnapshotResponse
	r := &raft.InstallSnapshotRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(from), Addr: []byte(sender.addr())},
		Term:      term, Leader: []byte(sender.addr()), SnapshotVersion: raft.SnapshotVersionMax,
		LastLogIndex: meta.Index, LastLogTerm: meta.Term,
		Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex, Size: meta.Size,
	}
	r.Peers = transport.SnapshotSum(r)
	err = l.transports[sender.addr()].InstallSnapshot(raft.ServerID(to), raft.ServerAddress(receiver.addr()), r, &resp, content)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

// A snapshot that arrives late must not remove entries that the follower has
// acknowledged since.
func TestInstall_LateSnapshotDiscardsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		follower := followers(leader, ids)[0]
		propose(t, l.nodes[leader].Node, write(1))
		if err := l.nodes[leader].Snapshot(); err != nil {
			t.Fatal(err)
		}
		snapshots, err := l.nodes[leader].disk.Snapshots.List()
		if err != nil || len(snapshots) == 0 {
			t.Fatal(snapshots, err)
		}
		rev := propose(t, l.nodes[leader].Node, write(2)).Revision
		if err := l.nodes[follower].Wait(t.Context(), rev); err != nil {
			t.Fatal(err)
		}
		late := l.nodes[follower]
		last, err := late.disk.Log.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		resp := sendSnapshot(t, l, leader, follower, snapshots[0], late.raft.CurrentTerm())
		if !resp.Success {
			t.Error("the leader would send the snapshot again for ever")
		}
		if got := late.store.Revision(); got < rev {
			t.Errorf("the store went back to revision %d from %d", got, rev)
		}
		if now, err := late.disk.Log.LastIndex(); err != nil || now < last {
			t.Errorf("the log ends at %d, before it was %d: %v", now, last, err)
		}
		<-time.After(time.Second)
		l.end(t)
	})
}

// After a snapshot is installed, the log lacks the entry that the snapshot ends with. If a new leader
// replaces everything that follows it, that entry is the only one on which both can agree.
func TestInstall_EntriesRightAfterTheSnapshotCanBeReplaced(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, func(c *Config) { c.TrailingBytes = 1 })
		cfg := l.config("n4", ids...)
		cfg.Nonvoter = true
		late := l.start(t, cfg)
		l.awaitReady(t, "n4")
		leader := l.leaderOf(t, ids...)
		old, rest := l.nodes[leader].Node, followers(leader, ids)
		l.cut("n4")
		for i := range 2 * disk.MinTrailingLogs {
			propose(t, old, write(i))
		}
		if err := old.Snapshot(); err != nil {
			t.Fatal(err)
		}
		l.reconnect("n4")
		eventually(t, "the snapshot is installed", func() bool { return late.store.Revision() == old.store.Revision() })

		l.partition([]string{leader, "n4"}, rest)
		if _, err := old.Propose(t.Context(), write(1000)); err == nil {
			t.Fatal("got no error, want one for a write without a majority")
		}
		next := l.nodes[l.leaderOf(t, rest...)].Node
		l.heal()
		rev := propose(t, next, write(1001)).Revision
		eventually(t, "the follower has caught up", func() bool { return late.store.Revision() >= rev })
	})
}

// A follower can finish its own snapshot after it has installed a newer one from the leader.
func TestInstall_OvertakesALocalSnapshot(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, func(c *Config) { c.TrailingBytes = 1 })
		leader := l.leaderOf(t, ids...)
		id := followers(leader, ids)[0]
		old, slow := l.nodes[leader].Node, l.nodes[id]
		l.cut(id)
		slow.cfg.Disk.Snapshots.(*memorySnapshots).nextSyncDelay.Store(int64(time.Minute))
		local := make(chan error, 1)
		go func() { local <- slow.Snapshot() }()
		for i := range 2 * disk.MinTrailingLogs {
			propose(t, old, write(i))
		}
		<-time.After(20 * time.Second) // The leader stops keeping its log for the follower.
		harness.Must(0, old.Snapshot())
		l.reconnect(id)
		if err := <-local; err != nil {
			t.Errorf("got %v, want no error, because the node has a newer snapshot", err)
		}
		if got, want := slow.raft.Stats()["last_snapshot_index"], old.raft.Stats()["last_snapshot_index"]; got != want {
			t.Fatalf("got index %s for Raft's latest snapshot, want %s", got, want)
		}
		l.stop(id)
		l.start(t, slow.cfg)
	})
}

// strandLeader cuts off the leader with uncommitted entries that extend beyond the next leader's snapshot. It returns
// the former leader, and the revision of a write after that snapshot.
func strandLeader(t *testing.T, l *lab, ids []string) (old *labNode, rev uint64) {
	t.Helper()
	leader := l.leaderOf(t, ids...)
	old = l.nodes[leader]
	l.cut(leader)
	for range 4 * disk.MinTrailingLogs {
		old.raft.Barrier(0)
	}

	next := l.nodes[l.leaderOf(t, followers(leader, ids)...)].Node
	for i := range 2 * disk.MinTrailingLogs {
		propose(t, next, write(i))
	}
	harness.Must(0, next.Snapshot())

	return old, propose(t, next, write(1000)).Revision
}

// An install empties the log, but Raft still remembers where the log ended.
func TestInstall_UncommittedEntriesBeyondTheSnapshotCauseNoLoop(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, func(c *Config) { c.TrailingBytes = 1 })
		old, rev := strandLeader(t, l, ids)

		var installs atomic.Int64
		l.beforeInstall.Store(new(func() {
			installs.Add(1)
			<-time.After(time.Second)
		}))
		l.heal()

		eventually(t, "the former leader has caught up", func() bool { return old.store.Revision() >= rev })
		if got := installs.Load(); got != 1 {
			t.Errorf("got %d snapshot transfers, want 1", got)
		}
	})
}

// failingDeleteLog fails one deletion after failsNext is set.
type failingDeleteLog struct {
	raft.LogStore
	failsNext *atomic.Bool
}

func (l failingDeleteLog) DeleteRange(lo, hi uint64) error {
	if l.failsNext.Swap(false) {
		return syscall.EIO
	}

	return l.LogStore.DeleteRange(lo, hi)
}

// The next start deletes a log that a snapshot has replaced, so no acknowledged entry may be added to it.
func TestInstall_NodeFailsIfItCannotEmptyItsLog(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		var failsNext atomic.Bool
		ids := l.startThree(t, func(c *Config) {
			c.TrailingBytes = 1
			c.Disk.Log = failingDeleteLog{c.Disk.Log, &failsNext}
		})
		old, rev := strandLeader(t, l, ids)

		failsNext.Store(true)
		l.heal()
		eventually(t, "the install has ended", func() bool { return old.Err() != nil || old.store.Revision() >= rev })
		if old.store.Revision() >= rev {
			t.Fatal("the node has added entries to its replaced log")
		}

		l.kill(old.cfg.NodeID)
		restarted := l.start(t, old.cfg)
		eventually(t, "the node has caught up", func() bool { return restarted.store.Revision() >= rev })
	})
}
