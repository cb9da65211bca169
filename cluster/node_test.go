package cluster

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestOpen_ASoleVoterLeadsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		n, _ := gated(t, nil)
		if took := time.Since(start); took >= n.cfg.HeartbeatTimeout {
			t.Errorf("the start took %v, want less than a heartbeat timeout", took)
		}
		closed(t, n)
	})
}

func TestOpen_BootstrapsInFreshDir(t *testing.T) {
	n := open(t, testConfig(fastDir(t)))
	s := n.Status()
	if !n.Ready() || s.State != "Leader" || s.Leader != "n1" || len(s.ClusterID) != 36 || s.Incarnation != 1 {
		t.Errorf("got status %+v, want n1 as the ready leader of a new cluster", s)
	}
	if diff := cmp.Diff([]Member{{ID: "n1", Addr: "n1", Voter: true}}, s.Members); diff != "" {
		t.Error(diff)
	}
	if _, ok := n.Store().Tenant(DefaultTenant); !ok {
		t.Error("no default tenant")
	}
	if n.LastContact() != 0 {
		t.Error("a leader is in contact with itself")
	}
}

func TestOpen_RestartKeepsEveryWrite(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	for i := range 100 {
		propose(t, n, write(i))
	}
	want, id := stateOf(t, n), n.Status().ClusterID
	closed(t, n)

	n = open(t, cfg)
	if diff := cmp.Diff(want, stateOf(t, n)); diff != "" {
		t.Error(diff)
	}
	if got := n.Status().ClusterID; got != id {
		t.Errorf("cluster id %s, was %s", got, id)
	}
}

func TestOpen_RestartFromSnapshotAndLog(t *testing.T) {
	cfg := testConfig(fastDir(t))
	cfg.TrailingBytes = 1
	n := open(t, cfg)
	for i := range 600 {
		propose(t, n, write(i))
	}
	if err := n.Snapshot(); err != nil {
		t.Fatal(err)
	}
	for i := range 50 {
		propose(t, n, write(1000+i))
	}
	s := n.Status()
	if first, _ := n.disk.Log.FirstIndex(); first < 300 || s.SnapshotIndex < 600 {
		t.Errorf("log from %d, snapshot at %d", first, s.SnapshotIndex)
	}
	want := stateOf(t, n)
	closed(t, n)

	for range 2 { // the second time, there is nothing new to snapshot
		n = open(t, cfg)
		if diff := cmp.Diff(want, stateOf(t, n)); diff != "" {
			t.Error(diff)
		}
		if err := n.Snapshot(); err != nil {
			t.Fatal(err)
		}
		if rev, err := n.ReadIndex(t.Context()); err != nil || rev != want.Revision {
			t.Errorf("read index %d, %v; want %d", rev, err, want.Revision)
		}
		closed(t, n)
	}
}

func TestSnapshot_TakenAfterBytesOfLog(t *testing.T) {
	cfg := testConfig(fastDir(t))
	cfg.SnapshotBytes = 10_000
	n := open(t, cfg)
	end := time.Now().Add(time.Minute)
	for i := 0; n.Status().SnapshotIndex == 0; i++ {
		if time.Now().After(end) {
			t.Fatal("no snapshot")
		}
		propose(t, n, write(i))
	}
}

func TestSnapshot_VotersTakeThemAtDifferentEntries(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		const threshold = 100_000
		ids := l.startThree(t, func(c *Config) { c.SnapshotBytes = threshold })
		leader := l.nodes[l.leaderOf(t, ids...)]
		// sizes holds the size of each node's log just before its first snapshot.
		sizes := make([]int64, len(ids))
		for i, isWaiting := 0, true; isWaiting; i++ {
			propose(t, leader.Node, write(i))
			synctest.Wait()
			isWaiting = false
			for k, id := range ids {
				if n := l.nodes[id]; n.Status().SnapshotIndex == 0 && sizes[k] <= threshold {
					sizes[k] = n.disk.Log.BytesSinceSnapshot()
					isWaiting = true
				}
			}
		}
		slices.Sort(sizes)
		if gap := min(sizes[1]-sizes[0], sizes[2]-sizes[1]); sizes[0] < threshold*3/4 || sizes[2] > threshold || gap < threshold/25 {
			t.Errorf("got snapshots after %v bytes, want them spread over the last quarter of %d", sizes, threshold)
		}
	})
}

func TestSnapshot_TwoStoresOnOneLogAgree(t *testing.T) {
	n := open(t, testConfig(fastDir(t)))
	for i := range 300 {
		propose(t, n, write(i%70))
		if i == 140 {
			if err := n.Snapshot(); err != nil {
				t.Fatal(err)
			}
		}
	}
	_, r, err := n.disk.Snapshots.Open(harness.Must(n.disk.Snapshots.List())[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	other := store.New(store.Options{})
	if err := errors.Join(other.Restore(r), r.Close()); err != nil {
		t.Fatal(err)
	}
	replay(t, n, other)
	rev, sum := other.Hash()
	if diff := cmp.Diff(stateOf(t, n), state{rev, sum}); diff != "" {
		t.Error(diff)
	}
}

func TestOpen_FullDiskPreventsBootstrap(t *testing.T) {
	cfg := testConfig(fastDir(t))
	cfg.FreeDisk = func() (int64, int64, error) { return 12 << 20, 1 << 40, nil }
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := Open(ctx, cfg)
	if !errors.Is(err, ErrDiskFull) || !strings.Contains(err.Error(), "create the cluster") {
		t.Errorf("got %v, want ErrDiskFull from creating the cluster", err)
	}
	cfg.FreeDisk = emptyDisk // the same directory works
	propose(t, open(t, cfg), write(1))
}

// A node that runs without the other two members cannot become ready. It logs warnings until the
// caller gives up.
func TestOpen_WarnsWhileItWaitsForALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, log := testConfig(""), &bytes.Buffer{}
		cfg.Disk, cfg.Logger = inMemory(), slog.New(slog.NewTextHandler(log, nil))
		_, cfg.Transport = raft.NewInmemTransport("n1")
		members := raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1"}, {ID: "n2", Address: "n2"}}}
		conf := harness.Must(cfg.withDefaults())
		err := raft.BootstrapCluster(conf.raftConfig(), checksumLog{cfg.Disk.Log}, valuesOf(cfg.Disk), cfg.Disk.Snapshots, cfg.Transport, members)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 16*time.Second)
		defer cancel()
		if _, err := Open(ctx, cfg); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want context.DeadlineExceeded", err)
		}
		if n := strings.Count(log.String(), "waiting to catch up"); n != 3 {
			t.Errorf("%d warnings in 16 s:\n%s", n, log)
		}
	})
}

func TestOpen_LockedDirRejected(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	if _, err := Open(t.Context(), cfg); !errors.Is(err, ErrLocked) || !strings.Contains(err.Error(), cfg.DataDir) {
		t.Errorf("got %v, want ErrLocked with the name of the directory", err)
	}
	closed(t, n)
	open(t, cfg)
}

func TestOpen_AnotherNodesDirRejected(t *testing.T) {
	cfg := testConfig(fastDir(t))
	closed(t, open(t, cfg))
	cfg.NodeID = "n2"
	if _, err := Open(t.Context(), cfg); !errors.Is(err, ErrForeignDir) {
		t.Errorf("got %v, want ErrForeignDir", err)
	}
}

func TestOpen_AnotherNodesLogRejected(t *testing.T) {
	a, b := testConfig(fastDir(t)), testConfig(fastDir(t))
	closed(t, open(t, a))
	closed(t, open(t, b))
	if err := os.Rename(filepath.Join(a.DataDir, "raft.db"), filepath.Join(b.DataDir, "raft.db")); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), b); !errors.Is(err, ErrForeignDir) {
		t.Errorf("got %v, want ErrForeignDir", err)
	}
}

func TestClose_IsIdempotent(t *testing.T) {
	n := open(t, testConfig(fastDir(t)))
	closed(t, n)
	closed(t, n)
}

func TestOpen_RaftPortOffLoopbackRejected(t *testing.T) {
	cfg := testConfig(fastDir(t))
	cfg.RaftAddr = "0.0.0.0:0"
	if _, err := Open(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "loopback") {
		t.Errorf("got %v, want an error that mentions loopback", err)
	}
}

func TestOpen_OverTCP(t *testing.T) {
	cfg := testConfig(fastDir(t))
	cfg.RaftAddr = "127.0.0.1:0"
	n := open(t, cfg)
	propose(t, n, write(1))
}
