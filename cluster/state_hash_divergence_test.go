package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	canaryKey   = "canary"
	canaryValue = "the sound value"
	// canaryTuple is the number of the tuple that flipName corrupts, as passed to write.
	canaryTuple = 123456
)

// writeCanary writes the record and the tuple that tests corrupt, and waits until the nodes have them.
func writeCanary(t *testing.T, nodes ...*Node) {
	t.Helper()
	c := write(canaryTuple)
	c.Records = []store.RecordUpdate{{Key: canaryKey, Value: []byte(canaryValue)}}
	out := propose(t, nodes[0], c)
	for _, n := range nodes {
		if err := n.Wait(t.Context(), out.Revision); err != nil {
			t.Fatal(err)
		}
	}
}

// canaryOf returns the bytes of the canary record in n's store, without copying them.
func canaryOf(n *Node) []byte {
	value, _, _ := harness.Must(n.store.View(DefaultTenant, 0)).Record(canaryKey)
	return value
}

// flipRecord flips a bit in the canary record, at the given offset. Only the state hash reveals this
// corruption.
func flipRecord(n *Node, at int) { canaryOf(n)[at] ^= 1 }

// flipName flips a bit in the name of an object, so that the index no longer finds the object.
func flipName(n *Node) {
	v := harness.Must(n.store.View(DefaultTenant, 0))
	_, id := v.ObjectName(v.FindObject(v.Symbols().Lookup("doc"), fmt.Sprint(canaryTuple)))
	*unsafe.StringData(id) ^= 1
}

// startWithCanary starts three voters, and returns the leader followed by the others.
func (l *lab) startWithCanary(t *testing.T, change func(*Config)) []*Node {
	t.Helper()
	ids := l.startThree(t, change)
	nodes := []*Node{l.running(l.leaderOf(t, ids...))}
	for _, id := range ids {
		if l.running(id) != nodes[0] {
			nodes = append(nodes, l.running(id))
		}
	}
	writeCanary(t, nodes...)
	return nodes
}

// replace waits until node id has stopped permanently with an error that contains finding. It checks that the
// node does not start again, and replaces it as the runbook describes.
func (l *lab) replace(t *testing.T, id, finding string) {
	t.Helper()
	old := l.nodes[id]
	eventually(t, id+" stops", func() bool { return old.Err() != nil })
	if err := old.Err(); !errors.Is(err, ErrNeedsReplacement) || !strings.Contains(err.Error(), finding) || old.Ready() {
		t.Fatalf("got the error %v, want ErrNeedsReplacement with %q, and a node that is not ready", err, finding)
	}
	l.kill(id)
	_, recoverErr := Recover(old.cfg)
	for _, err := range []error{l.tryStart(old.cfg), recoverErr} {
		if !errors.Is(err, ErrNeedsReplacement) || !strings.Contains(err.Error(), finding) {
			t.Fatalf("with the same data: got %v, want ErrNeedsReplacement with %q", err, finding)
		}
	}

	others := slices.Sorted(maps.Keys(l.nodes))
	leader := l.running(l.leaderOf(t, others...))
	harness.Must(0, leader.RemoveNode(t.Context(), id, false))
	if got := string(leader.systemRecord(store.RemovalRecord)); !strings.HasPrefix(got, id) {
		t.Errorf("got the record %q for replicas, want one that names %s", got, id)
	}
	cfg := old.cfg
	cfg.Disk, cfg.BootstrapExpect = labDisk(), 0
	l.start(t, cfg)
	l.awaitReady(t, id)
}

// requireNoDivergence fails the test if one of the nodes has stopped or reports that its data has diverged.
func requireNoDivergence(t *testing.T, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		if n.Err() != nil || isAlarmActive(n, commitlog.AlarmDataDiverged) {
			t.Fatalf("%s: got the error %v and the alarms %v, want neither", n.cfg.NodeID, n.Err(), n.alarms.Active())
		}
	}
}

// requireOnlyAlarms fails the test unless all nodes continue with the alarm data_diverged.
func requireOnlyAlarms(t *testing.T, nodes ...*Node) {
	t.Helper()
	<-time.After(3 * time.Second)
	for _, n := range nodes {
		if !n.Ready() || !isAlarmActive(n, commitlog.AlarmDataDiverged) {
			t.Errorf("got the error %v and the status %+v, want a ready node with the alarm data_diverged", n.Err(), n.Status())
		}
	}
}

func TestDivergence_StopsTheOutvotedNodeDuringWrites(t *testing.T) {
	// The numbers are indexes of nodes; 0 is the leader and 3 is a nonvoter.
	for name, c := range map[string]struct{ corruptNode, requestedAt int }{
		"a follower": {1, 2}, "the asked node": {1, 1}, "the leader": {0, 0}, "a nonvoter": {3, 0},
	} {
		t.Run(name, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				nodes := l.startWithCanary(t, nil)
				cfg := l.config("n4", "n1")
				cfg.Nonvoter = true
				nodes = append(nodes, l.start(t, cfg))
				l.awaitReady(t, "n4")
				writeCanary(t, nodes...)
				corruptNode := nodes[c.corruptNode]
				flipRecord(corruptNode, 0)

				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				go func() {
					for i := 0; wait.Sleep(ctx, 3*time.Millisecond); i++ {
						_, _ = nodes[(c.corruptNode+1)%3].Propose(ctx, write(i)) // fails while the leader changes
					}
				}()
				// The corrupt node may be outvoted, and stop, before its own request has returned.
				if _, err := nodes[c.requestedAt].HashNodes(t.Context()); err != nil && !errors.Is(nodes[c.requestedAt].Err(), ErrNeedsReplacement) {
					t.Fatal(err)
				}
				l.replace(t, corruptNode.cfg.NodeID, "a majority of the voters had")
				stop()
				requireNoDivergence(t, slices.Concat(nodes[:c.corruptNode], nodes[c.corruptNode+1:])...)
				if got := string(canaryOf(l.running(corruptNode.cfg.NodeID))); got != canaryValue {
					t.Errorf("the new node has the record %q, want %q", got, canaryValue)
				}
			})
		})
	}
}

func TestDivergence_RaisesOnlyAnAlarmWithoutAMajority(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, func(c *Config) { c.VerifyInterval = time.Minute })
		flipRecord(nodes[1], 0)
		l.cut(nodes[2].cfg.NodeID)
		harness.Must(nodes[0].HashNodes(t.Context()))
		requireOnlyAlarms(t, nodes[:2]...)

		// The nodes try again by themselves.
		l.reconnect(nodes[2].cfg.NodeID)
		l.replace(t, nodes[1].cfg.NodeID, "a majority of the voters had")
		requireNoDivergence(t, nodes[0], nodes[2])
	})
}

func TestDivergence_IsFoundWithoutARequest(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, func(c *Config) { c.VerifyInterval = 10 * time.Second })
		<-time.After(15 * time.Second)
		synctest.Wait()
		flipRecord(nodes[2], 0)
		l.replace(t, nodes[2].cfg.NodeID, "a majority of the voters had")
	})
}

func TestDivergence_IgnoresTheHashesOfOtherVersions(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, func(c *Config) { c.Version = fmt.Sprint(c.NodeID == "n2") })
		flipRecord(l.running("n2"), 0)
		harness.Must(nodes[0].HashNodes(t.Context()))
		<-time.After(3 * time.Second)
		requireNoDivergence(t, nodes...)
		flipRecord(l.running("n2"), 0)
	})
}

// requireRestart waits until n has failed because of its index, with data that it can use again.
func requireRestart(t *testing.T, n *Node) {
	t.Helper()
	<-n.Failed()
	if err := n.Err(); !errors.Is(err, store.ErrCorrupt) || errors.Is(err, ErrNeedsReplacement) {
		t.Fatalf("got the error %v, want ErrCorrupt and no replacement", err)
	}
}

func TestIndexCorruption_IsRebuiltByARestart(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, nil)
		corruptNode := l.nodes[nodes[1].cfg.NodeID]
		flipName(corruptNode.Node)
		harness.Must(nodes[0].HashNodes(t.Context()))
		requireRestart(t, corruptNode.Node)
		l.kill(corruptNode.cfg.NodeID)
		n := l.start(t, corruptNode.cfg)
		l.awaitReady(t, corruptNode.cfg.NodeID)
		if got := n.Status().SnapshotIndex; got != 0 || !has(t, n, canaryTuple) {
			t.Errorf("got a snapshot at %d and the tuple: %v; want no snapshot, and the tuple", got, has(t, n, canaryTuple))
		}
		requireNoDivergence(t, nodes[0], nodes[2])
	})
}

func TestIndexCorruption_OnAllNodesStopsNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newLab(t).startWithCanary(t, nil)
		for _, n := range nodes {
			flipName(n)
		}
		harness.Must(nodes[1].HashNodes(t.Context()))
		requireOnlyAlarms(t, nodes...)
		propose(t, nodes[2], write(1))
	})
}

func TestIndexCorruption_StopsASingleNodeWithoutASnapshot(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	writeCanary(t, n)
	// This much log would be worth a snapshot at the shutdown.
	for i := range 3 {
		c := write(i)
		c.Records = []store.RecordUpdate{bulk(i, minFinalLogBytes/2)}
		propose(t, n, c)
	}
	flipName(n)
	if s := harness.Must(n.HashNodes(t.Context()))[0]; !strings.Contains(s.HashProblem, store.ErrCorrupt.Error()) {
		t.Fatalf("got the status %+v, want the damage as the reason for no hash", s)
	}
	requireRestart(t, n)
	harness.Must(0, n.Shutdown(time.Now().Add(time.Minute)))
	n = open(t, cfg)
	if got := n.Status().SnapshotIndex; got != 0 || !has(t, n, canaryTuple) {
		t.Errorf("got a snapshot at %d and the tuple: %v; want no snapshot, and the tuple", got, has(t, n, canaryTuple))
	}
}

// The nodes compact at different times, and each has its state from another source.
func TestDivergence_RaisesNoFalseAlarm(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		var log lines
		nodes := l.startWithCanary(t, func(c *Config) {
			c.DataDir, c.Logger = t.TempDir(), log.logger()
			c.HistoryRetention = time.Second
			c.TrailingBytes = 1
			c.Store.CollectMin = 50 * int(c.NodeID[1]-'0')
		})
		leader, reloading, lagging := nodes[0], nodes[1], nodes[2]
		first := harness.Must(leader.store.View(DefaultTenant, 0)).Generation()
		for round := range 8 {
			// An import with expiring tuples, and the restore of a tenant, run beside the hashes.
			done := make(chan error, 1)
			go func() { done <- importAndRestore(t.Context(), leader, round) }()
			switch round {
			case 2:
				// The lagging node waits for a marker that it then receives as part of a snapshot.
				l.blockRaft(leader.cfg.NodeID, lagging.cfg.NodeID)
				time.AfterFunc(300*time.Millisecond, func() {
					_ = leader.Snapshot() // the test checks below that the lagging node has a snapshot
					l.heal()
				})
			case 3:
				// The test checks below that the node has reloaded.
				time.AfterFunc(time.Millisecond, func() { _ = reloading.memory.reload() })
			}
			harness.Must(leader.HashNodes(t.Context()))
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			<-time.After(3 * time.Second)
			requireNoDivergence(t, nodes...)
		}
		statuses := harness.Must(leader.HashNodes(t.Context()))
		for _, s := range statuses {
			if s.Hash == nil || *s.Hash != *statuses[0].Hash {
				t.Errorf("got %+v, want the hash of the first node", s)
			}
		}
		isCompacted := harness.Must(leader.store.View(DefaultTenant, 0)).Generation() != first
		isInstalled := lagging.Status().SnapshotIndex > 0
		reloads := log.matching("the state to reclaim memory")
		if !isCompacted || has(t, leader, 0) || !isInstalled || len(reloads) != 1 || !strings.Contains(reloads[0], "level=WARN") {
			t.Errorf("got a compaction: %v, an expiry: %v, an installed snapshot: %v and the reloads %q; want each of them",
				isCompacted, !has(t, leader, 0), isInstalled, reloads)
		}
	})
}

// importAndRestore writes many commands with tuples that expire soon, and restores a tenant.
func importAndRestore(ctx context.Context, n *Node, round int) error {
	name := fmt.Sprint("t", round)
	restoring := write(round)
	restoring.Tenant = tenantname.Name(name).Restoring()
	commands := []store.Command{
		{Kind: store.KindCreateTenant, Tenant: restoring.Tenant, Actor: "test"}, restoring, {Kind: store.KindOpenTenant, Tenant: name, Actor: "test"},
	}
	for i := range 100 {
		c := write(1000*round + i)
		c.Updates[0].Tuple.ExpireTime = tuple.ExpireAt(time.Now().Add(time.Second))
		commands = append(commands, c)
	}
	for _, c := range commands {
		out, err := n.Propose(ctx, c)
		if err := errors.Join(err, out.Err()); err != nil {
			return err
		}
	}
	return nil
}
