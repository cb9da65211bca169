package cluster

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/test/harness"
)

// threeNodes is a cluster of three with in-memory transports and without Peers, to
// test only Raft's part.
type threeNodes struct {
	nodes      [3]*Node
	transports [3]*raft.InmemTransport
}

// checksumLog adds checksums like disk.Log.
type checksumLog struct{ raft.LogStore }

func (l checksumLog) StoreLog(e *raft.Log) error {
	return l.StoreLogs(disk.WithChecksums([]*raft.Log{e}))
}

func openThree(t *testing.T) *threeNodes {
	t.Helper()
	c := &threeNodes{}
	var members raft.Configuration
	for i := range c.transports {
		id := fmt.Sprintf("n%d", i+1)
		_, c.transports[i] = raft.NewInmemTransport(raft.ServerAddress(id))
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	var wg sync.WaitGroup
	for i := range c.nodes {
		c.connect(i)
		cfg := testConfig("")
		cfg.NodeID, cfg.Transport, cfg.Disk = fmt.Sprintf("n%d", i+1), c.transports[i], inMemory()
		conf := harness.Must(cfg.withDefaults())
		if err := raft.BootstrapCluster(conf.raftConfig(), checksumLog{cfg.Disk.Log}, valuesOf(cfg.Disk), cfg.Disk.Snapshots, c.transports[i], members); err != nil {
			t.Fatal(err)
		}
		wg.Go(func() { c.nodes[i] = open(t, cfg) })
	}
	wg.Wait()
	return c
}

// connect connects node i to the others.
func (tn *threeNodes) connect(i int) {
	for j, w := range tn.transports {
		if i != j {
			w.Connect(tn.transports[i].LocalAddr(), tn.transports[i])
			tn.transports[i].Connect(w.LocalAddr(), w)
		}
	}
}

// cut disconnects node i from the others.
func (tn *threeNodes) cut(i int) {
	tn.transports[i].DisconnectAll()
	for j, w := range tn.transports {
		if i != j {
			w.Disconnect(tn.transports[i].LocalAddr())
		}
	}
}

// leader waits for a ready, connected leader and returns its index. The parameter not is the index of a node
// to ignore.
func (tn *threeNodes) leader(t *testing.T, not int) int {
	t.Helper()
	for range 100 {
		for i, n := range tn.nodes {
			if _, err := n.ReadIndex(t.Context()); i != not && err == nil {
				return i
			}
		}
		<-time.After(100 * time.Millisecond)
	}
	t.Fatal("no leader")
	return -1
}

// close checks that all members have the same state.
func (tn *threeNodes) close(t *testing.T) {
	t.Helper()
	newest := tn.nodes[tn.leader(t, -1)].Store().Revision()
	for i, n := range tn.nodes {
		if err := n.Wait(t.Context(), newest); err != nil {
			t.Error(err)
		}
		if diff := cmp.Diff(stateOf(t, tn.nodes[0]), stateOf(t, n)); diff != "" {
			t.Errorf("n%d differs from n1: %s", i+1, diff)
		}
	}
	for _, n := range tn.nodes {
		closed(t, n)
	}
	drain()
}

// drain waits until requests to stopped members have timed out.
func drain() { <-time.After(time.Minute) }

func TestMembers_FollowersApplyWhatTheLeaderAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openThree(t)
		at := c.leader(t, -1)
		rev := uint64(0)
		for i := range 50 {
			rev = propose(t, c.nodes[at], write(i)).Revision
		}
		for _, n := range c.nodes {
			if err := n.Wait(t.Context(), rev); err != nil || !has(t, n, 49) {
				t.Error("a follower misses a write", err)
			}
			if !n.Ready() {
				t.Error("a follower is not ready")
			}
		}
		follower := c.nodes[(at+1)%3]
		if _, err := follower.Propose(t.Context(), write(1)); !errors.Is(err, ErrNotLeader) || !errors.Is(err, ErrNotProposed) {
			t.Errorf("propose on a follower: %v, want ErrNotLeader and ErrNotProposed", err)
		}
		if _, err := follower.ReadIndex(t.Context()); !errors.Is(err, ErrNotLeader) {
			t.Errorf("read index on a follower: %v, want ErrNotLeader", err)
		}
		c.close(t)
	})
}

func TestMembers_PartitionedLeaderServesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openThree(t)
		old := c.leader(t, -1)
		propose(t, c.nodes[old], write(1))
		c.cut(old)
		if _, err := c.nodes[old].ReadIndex(t.Context()); !errors.Is(err, ErrNotLeader) {
			t.Errorf("read index on a leader cut off: %v, want ErrNotLeader", err)
		}
		now := c.leader(t, old)
		rev := propose(t, c.nodes[now], write(2)).Revision
		if got, err := c.nodes[now].ReadIndex(t.Context()); err != nil || got < rev {
			t.Errorf("read index %d, %v; want %d", got, err, rev)
		}
		<-time.After(10 * time.Second)
		if d := c.nodes[old].LastContact(); d < 9*time.Second {
			t.Errorf("last contact of a node cut off: %v", d)
		}
		c.connect(old)
		c.close(t)
	})
}

func TestMembers_WriteOnAPartitionedLeaderHasAnUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openThree(t)
		old := c.leader(t, -1)
		c.cut(old)
		if _, err := c.nodes[old].Propose(t.Context(), write(1)); !errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("got %v, want ErrUnknownOutcome", err)
		}
		propose(t, c.nodes[c.leader(t, old)], write(2))
		c.connect(old)
		c.close(t)
	})
}

func TestMembers_StoppingLeaderTransfersLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openThree(t)
		old := c.leader(t, -1)
		start := time.Now()
		closed(t, c.nodes[old])
		next := c.leader(t, old)
		if took := time.Since(start); took > 900*time.Millisecond {
			t.Errorf("the next leader came after %v, as if the old one had crashed", took)
		}
		propose(t, c.nodes[next], write(1))
		for i, n := range c.nodes {
			if i != old {
				closed(t, n)
			}
		}
		drain()
	})
}
