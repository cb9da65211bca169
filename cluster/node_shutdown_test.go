package cluster

import (
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

// growLog writes the tuple 0, and then records until the log has grown by at least the given size.
func growLog(t *testing.T, n *Node, bytes int) {
	t.Helper()
	const size = 64 << 10
	propose(t, n, write(0))
	for i := range bytes / size {
		// Random data cannot be compressed, so its snapshot needs several writes.
		record := bulk(i, size)
		harness.Must(rand.NewChaCha8([32]byte{byte(i)}).Read(record.Value))
		propose(t, n, store.Command{Kind: store.KindWrite, Tenant: DefaultTenant, Actor: "test", Records: []store.RecordUpdate{record}})
	}
}

func TestShutdown_TakesASnapshotOnlyIfItShould(t *testing.T) {
	tests := []struct {
		name     string
		logBytes int
		timeout  time.Duration
		slow     slowSnapshots
		prepare  func(*Node)
		want     bool
	}{
		{name: "long log", logBytes: minFinalLogBytes, timeout: 10 * time.Second, want: true},
		{name: "short log", logBytes: minFinalLogBytes / 2, timeout: 10 * time.Second},
		{name: "no time", logBytes: minFinalLogBytes},
		{name: "abandoned", logBytes: minFinalLogBytes, timeout: time.Second, slow: slowSnapshots{write: 2 * time.Second}},
		{name: "large state", logBytes: minFinalLogBytes, timeout: 10 * time.Second, prepare: func(n *Node) {
			n.cfg.stateSize = func(*store.Store) int64 { return 1 << 30 }
		}},
		{name: "an alarm", logBytes: minFinalLogBytes, timeout: 10 * time.Second, prepare: func(n *Node) { n.alarms.Raise(commitlog.AlarmClockSkew, "A test.") }},
		{name: "failed", logBytes: minFinalLogBytes, timeout: 10 * time.Second, prepare: func(n *Node) { n.fail(errors.New("a test")) }},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := testConfig("")
				cfg.Disk = labDisk()
				test.slow.SnapshotStore = cfg.Disk.Snapshots
				cfg.Disk.Snapshots = &test.slow
				n := open(t, cfg)
				growLog(t, n, test.logBytes)
				want := stateOf(t, n)
				if test.prepare != nil {
					test.prepare(n)
				}
				began := time.Now()
				if err := n.Shutdown(began.Add(test.timeout)); err != nil || time.Since(began) > test.timeout+test.slow.write {
					t.Errorf("got %v after %v, want no error within %v and one write", err, time.Since(began), test.timeout)
				}
				n = open(t, cfg)
				if got := n.Status().SnapshotIndex; (got >= want.Revision) != test.want {
					t.Errorf("got a snapshot up to %d at revision %d, want a snapshot: %v", got, want.Revision, test.want)
				}
				if got := stateOf(t, n); got != want {
					t.Errorf("got the state %v after the restart, want %v", got, want)
				}
			})
		})
	}
}

func TestShutdown_HandsOverBeforeTheSnapshot(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, func(c *Config) {
			c.Disk.Snapshots = &slowSnapshots{SnapshotStore: c.Disk.Snapshots, sync: 3 * time.Second}
		})
		n := l.nodes[l.leaderOf(t, ids...)].Node
		growLog(t, n, minFinalLogBytes)
		done := make(chan error)
		go func() { done <- n.Shutdown(time.Now().Add(10 * time.Second)) }()
		<-time.After(time.Second)
		if n.IsLeader() || !n.disk.Snapshots.IsWriting() {
			t.Errorf("got a %v that writes a snapshot: %v; want a follower that does", n.transport.State(), n.disk.Snapshots.IsWriting())
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
		l.stop(n.cfg.NodeID)
	})
}

// slowReads makes the replay of a log take time, once isSlow is set.
type slowReads struct {
	raft.LogStore
	isSlow *atomic.Bool
}

func (s slowReads) GetLog(index uint64, e *raft.Log) error {
	if s.isSlow.Load() {
		<-time.After(time.Millisecond)
	}
	return s.LogStore.GetLog(index, e)
}

func TestReplay_FollowerRespondsToHeartbeatsAndRejectsLeadership(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.nodes[l.leaderOf(t, ids...)].Node
		id := followers(leader.cfg.NodeID, ids)[0]
		for range 2 * maxTransferBacklog {
			propose(t, leader, write(0))
		}
		<-time.After(time.Second)
		cfg := l.nodes[id].cfg
		l.kill(id)
		var isSlow atomic.Bool
		cfg.WrapLog = func(log raft.LogStore) raft.LogStore { return slowReads{log, &isSlow} }
		isSlow.Store(true)
		n := l.start(t, cfg)
		eventually(t, "the replay begins", func() bool { return n.raft.CommitIndex() > 0 })
		if n.leadership.mayTakeOver() {
			t.Error("the node accepts a transfer during the replay, want a refusal")
		}
		<-time.After(time.Second)
		if got := leader.transport.Followers.SinceContact(raft.ServerID(id)); got > 300*time.Millisecond || n.Ready() {
			t.Errorf("the follower has been silent for %v and is ready: %v; want at most 300ms during the replay", got, n.Ready())
		}
		l.awaitReady(t, id)
	})
}
