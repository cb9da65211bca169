package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/store"
)

const (
	canaryKey   = "canary"
	canaryValue = "the sound value"
	// canaryTuple is the argument of write for the tuple that flipName damages.
	canaryTuple = 123456
)

// writeCanary writes the record and the tuple that tests damage, and waits until the nodes have them.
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

// canaryOf returns the memory of the canary record in n's store.
func canaryOf(n *Node) []byte {
	value, _, _ := must(n.store.View(DefaultTenant, 0)).Record(canaryKey)
	return value
}

// flipRecord flips a bit in the byte at of the canary record. Only the hash shows this damage.
func flipRecord(n *Node, at int) { canaryOf(n)[at] ^= 1 }

// flipName flips a bit in the name of an object, which its index then no longer finds.
func flipName(n *Node) {
	v := must(n.store.View(DefaultTenant, 0))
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

// awaitRepair waits until n is ready again, and checks that it has the sound data.
func awaitRepair(t *testing.T, n *Node) {
	t.Helper()
	eventually(t, "the repair of "+n.cfg.NodeID, func() bool { return n.Status().Divergences > 0 && n.Ready() })
	if got := string(canaryOf(n)); got != canaryValue || !has(t, n, canaryTuple) {
		t.Errorf("got the record %q and the tuple: %v; want %q and the tuple", got, has(t, n, canaryTuple), canaryValue)
	}
	if isAlarmActive(n, member.AlarmDiverged) || n.disk.identity.get().Diverged != nil {
		t.Errorf("got the alarms %v and the stored cause %v after the repair, want neither", n.alarms.Active(), n.disk.identity.get().Diverged)
	}
}

// requireNoDivergence fails the test if one of the nodes has been isolated.
func requireNoDivergence(t *testing.T, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		if got := n.Status().Divergences; got != 0 || isAlarmActive(n, member.AlarmNoAgreement) {
			t.Fatalf("%s: got %d divergences and the alarms %v, want none; %+v", n.cfg.NodeID, got, n.alarms.Active(), n.isolation.latestCause())
		}
	}
}

func TestDivergence_IsRepairedDuringWrites(t *testing.T) {
	flipData := func(n *Node) { flipRecord(n, 0) }
	for name, c := range map[string]struct {
		sick, asked int // indexes of nodes; 0 is the leader and 3 is a nonvoter
		flip        func(*Node)
	}{
		"data of a follower":        {1, 2, flipData},
		"data of the asked node":    {1, 1, flipData},
		"data of the leader":        {0, 0, flipData},
		"data of a nonvoter":        {3, 0, flipData},
		"index of a follower":       {2, 3, flipName},
		"index of the asked leader": {0, 0, flipName},
	} {
		t.Run(name, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				nodes := l.startWithCanary(t, nil)
				cfg := l.config("n4", "n1")
				cfg.Nonvoter = true
				nodes = append(nodes, l.start(t, cfg))
				l.awaitReady(t, "n4")
				writeCanary(t, nodes...)
				sick := nodes[c.sick]
				c.flip(sick)
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				go func() {
					for i := 0; sleep(ctx, 3*time.Millisecond); i++ {
						_, _ = nodes[(c.sick+1)%3].Propose(ctx, write(i)) // fails while the leader changes
					}
				}()
				statuses := must(nodes[c.asked].Nodes(t.Context(), true))
				if got := sick.Status().Divergences; got != 1 {
					t.Fatalf("got %d divergences after the hashes %+v, want 1", got, statuses)
				}
				awaitRepair(t, sick)
				stop()
				requireNoDivergence(t, slices.Delete(nodes, c.sick, c.sick+1)...)
				if got := string(sick.systemRecord(store.DivergenceRecord)); got != sick.cfg.NodeID {
					t.Errorf("got the record of the divergence %q, want %q", got, sick.cfg.NodeID)
				}
			})
		})
	}
}

// The other nodes cannot confirm any data while one of them is down, so the isolation lasts.
func TestDivergence_IsolatesAcrossRestarts(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, func(c *Config) { c.AuditDir = fastDir(t) })
		sick, down := nodes[0], nodes[2]
		sickConfig, downConfig := l.nodes[sick.cfg.NodeID].cfg, l.nodes[down.cfg.NodeID].cfg
		flipRecord(sick, 0)
		if err := sick.Snapshot(); err != nil {
			t.Fatal(err)
		}
		backup := sick.store.Capture()
		// Both possible sources are busy, which delays the repair until one of them has stopped.
		nodes[1].isSendingState.Store(true)
		down.isSendingState.Store(true)
		must(sick.Nodes(t.Context(), true))
		eventually(t, "another leader", func() bool { return nodes[1].IsLeader() || down.IsLeader() })
		l.stop(down.cfg.NodeID)
		nodes[1].isSendingState.Store(false)
		if _, err := backup.WriteTo(io.Discard); !errors.Is(err, store.ErrDiscarded) {
			t.Errorf("a running backup: got the error %v, want ErrDiscarded", err)
		}
		for range 2 {
			<-time.After(5 * time.Second)
			_, viewErr := sick.store.View(DefaultTenant, 0)
			_, readErr := sick.ReadIndex(t.Context())
			_, writeErr := sick.Propose(t.Context(), write(1))
			if viewErr == nil || !errors.Is(readErr, ErrDiverged) || !errors.Is(writeErr, ErrDiverged) || !errors.Is(writeErr, ErrNotProposed) {
				t.Errorf("got the errors %v, %v and %v, want a view, a read and a write to be refused", viewErr, readErr, writeErr)
			}
			_, auditErr := sick.Audit(t.Context(), audit.Query{})
			_, partErr := (&Service{sick}).Audit(t.Context(), false, 0)
			if !errors.Is(auditErr, ErrDiverged) || !errors.Is(partErr, ErrDiverged) {
				t.Errorf("got the errors %v and %v, want the audit trail to be refused to clients and members", auditErr, partErr)
			}
			if sick.Snapshot() == nil || sick.transport.admitSnapshot() == nil || (&Service{sick}).WriteState(io.Discard) == nil {
				t.Error("the isolated node makes or sends a snapshot, want errors")
			}
			if sick.Ready() || sick.IsLeader() || !isAlarmActive(sick, member.AlarmDiverged) {
				t.Errorf("got the status %+v, want a follower that is not ready and has the alarm", sick.Status())
			}
			// The isolated node still counts towards the majority of a write.
			l.leaderOf(t, sick.cfg.NodeID, nodes[1].cfg.NodeID)
			propose(t, nodes[1], write(2))
			l.stop(sick.cfg.NodeID)
			sick = l.start(t, sickConfig)
		}
		l.start(t, downConfig)
		awaitRepair(t, sick)
		eventually(t, "a complete audit trail", func() bool { return sick.Status().AuditGaps == 0 })
		// The next start must not find the damaged snapshot.
		l.stop(sick.cfg.NodeID)
		sick = l.start(t, sickConfig)
		l.awaitReady(t, sick.cfg.NodeID)
		if got := string(canaryOf(sick)); got != canaryValue {
			t.Errorf("got the record %q after a restart, want %q", got, canaryValue)
		}
	})
}

// A voter that learns of a round after it has applied the marker waits for that marker in vain.
func TestDivergence_RepairDoesNotWaitForALateVoter(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, nil)
		sick := nodes[2]
		flipRecord(sick, 0)
		// Busy sources keep the repair from beginning its round.
		nodes[0].isSendingState.Store(true)
		nodes[1].isSendingState.Store(true)
		must(sick.Nodes(t.Context(), true))
		l.delayNextMark.Store(true)
		nodes[0].isSendingState.Store(false)
		nodes[1].isSendingState.Store(false)
		began := time.Now()
		awaitRepair(t, sick)
		if got := time.Since(began); got > hashMarkerTimeout/4 || l.delayNextMark.Load() {
			t.Errorf("got a repair after %v, want one within %v, and after a delayed call", got, hashMarkerTimeout/4)
		}
	})
}

func TestDivergence_ChangesNothingWithoutAMajority(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, func(c *Config) { c.hashInterval = time.Minute })
		flipRecord(nodes[1], 0)
		l.cut(nodes[2].cfg.NodeID)
		must(nodes[0].Nodes(t.Context(), true))
		for _, n := range nodes[:2] {
			if !n.Ready() || n.Status().Divergences > 0 || !isAlarmActive(n, member.AlarmNoAgreement) {
				t.Errorf("got the status %+v, want a ready node with the alarm no_agreement", n.Status())
			}
		}
		// The nodes try again by themselves.
		l.reconnect(nodes[2].cfg.NodeID)
		awaitRepair(t, nodes[1])
		requireNoDivergence(t, nodes[0], nodes[2])
	})
}

func TestDivergence_IsFoundWithoutARequest(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, func(c *Config) { c.hashInterval = 10 * time.Second })
		<-time.After(15 * time.Second)
		synctest.Wait()
		flipRecord(nodes[2], 0)
		awaitRepair(t, nodes[2])
	})
}

// A source that has diverged, too, must not gain a second witness.
func TestRepair_RefusesAStateThatNoMajorityHas(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := []string{"n1", "n2", "n3", "n4", "n5"}
		var nodes []*Node
		for _, id := range ids {
			cfg := l.config(id, ids...)
			cfg.BootstrapExpect = len(ids)
			nodes = append(nodes, l.start(t, cfg))
			nodes[len(nodes)-1].isSendingState.Store(id != "n2")
		}
		l.awaitReady(t, ids...)
		writeCanary(t, nodes...)
		flipRecord(nodes[1], 0)
		nodes[0].isolate(0, divergence{IsOutvoted: true})
		eventually(t, "the isolation of the source", nodes[1].isIsolated)
		<-time.After(3 * time.Second)
		if nodes[0].Ready() {
			t.Fatalf("got a ready node with the record %q, want it to stay isolated", canaryOf(nodes[0]))
		}
		for _, n := range nodes {
			n.isSendingState.Store(false)
		}
		awaitRepair(t, nodes[0])
		awaitRepair(t, nodes[1])
	})
}

// One of two voters cannot be a majority, so the repair needs an operator.
func TestRepair_OfOneOfTwoVotersEndsWithTheAdviceOfTheAlarm(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, nil)
		leader, sick, lost := nodes[0], nodes[1], nodes[2]
		l.kill(lost.cfg.NodeID)
		flipRecord(sick, 0)
		sick.isolate(0, divergence{IsOutvoted: true})
		must(leader.Operate(t.Context(), Operation{Kind: member.Remove, ID: lost.cfg.NodeID}))
		eventually(t, "the advice", func() bool { return strings.Contains(alarmText(sick, member.AlarmDiverged), "pemba cluster demote") })
		must(leader.Operate(t.Context(), Operation{Kind: member.Demote, ID: sick.cfg.NodeID}))
		awaitRepair(t, sick)
	})
}

func TestRepair_UsesTheOwnDisksIfAllIndexesAreDamaged(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, nil)
		for _, n := range nodes {
			flipName(n)
		}
		must(nodes[1].Nodes(t.Context(), true))
		for _, n := range nodes {
			awaitRepair(t, n)
		}
	})
}

// awaitReadyAgain waits in real time until the isolation of n has ended.
func awaitReadyAgain(t *testing.T, n *Node) {
	t.Helper()
	if !n.awaitIsolation(false, t.Context().Done()) || !n.Ready() {
		t.Fatalf("got the status %+v, want a ready node", n.Status())
	}
}

func TestRepair_RebuildsASingleNode(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	writeCanary(t, n)
	if err := n.Snapshot(); err != nil {
		t.Fatal(err)
	}
	propose(t, n, write(1))
	flipName(n)
	if s := must(n.Nodes(t.Context(), true))[0]; !strings.Contains(s.HashProblem, store.ErrDamaged.Error()) {
		t.Fatalf("got the status %+v, want the damage as the reason for no hash", s)
	}
	awaitReadyAgain(t, n)
	awaitRepair(t, n)
	propose(t, n, write(2))

	// A node that stops during its repair continues with it, and cannot be recovered until then.
	if err := n.disk.identity.change(func(id *identity) error {
		id.Diverged = &divergence{}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	closed(t, n)
	if _, err := Recover(cfg); !errors.Is(err, errRecoverDiverged) {
		t.Errorf("Recover: got the error %v, want %v", err, errRecoverDiverged)
	}
	n = open(t, cfg)
	awaitRepair(t, n)
	if !has(t, n, 1) || !has(t, n, 2) {
		t.Error("got a state without the writes after the snapshot, want them")
	}
}

func TestSnapshots_RemoveOlderKeepsTheNewest(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	for i := range 2 {
		propose(t, n, write(i))
		if err := n.Snapshot(); err != nil {
			t.Fatal(err)
		}
	}
	want := must(n.disk.snaps.newestMeta()).ID
	if err := n.disk.snaps.removeOlder(); err != nil {
		t.Fatal(err)
	}
	if got := must(os.ReadDir(filepath.Join(cfg.DataDir, "snapshots"))); len(got) != 1 || got[0].Name() != want {
		t.Errorf("got the snapshots %v, want only %s", got, want)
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
		first := must(leader.store.View(DefaultTenant, 0)).Generation()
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
				time.AfterFunc(time.Millisecond, func() {
					reloading.memory.reload.Store(true)
					_ = reloading.Snapshot() // the test checks below that the node has reloaded
				})
			}
			must(leader.Nodes(t.Context(), true))
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			<-time.After(3 * time.Second)
			requireNoDivergence(t, nodes...)
		}
		statuses := must(leader.Nodes(t.Context(), true))
		for _, s := range statuses {
			if s.Hash == nil || *s.Hash != *statuses[0].Hash {
				t.Errorf("got %+v, want the hash of the first node", s)
			}
		}
		isCompacted := must(leader.store.View(DefaultTenant, 0)).Generation() != first
		isInstalled := lagging.Status().SnapshotIndex > 0
		reloads := log.matching("reload the state")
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
	restoring.Tenant = store.RestoringPrefix + name
	commands := []store.Command{
		{Kind: store.KindCreateTenant, Tenant: restoring.Tenant, Actor: "test"}, restoring, {Kind: store.KindOpenTenant, Tenant: name, Actor: "test"},
	}
	for i := range 100 {
		c := write(1000*round + i)
		c.Updates[0].Tuple.Expires = time.Now().Add(time.Second).UnixNano()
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

// BenchmarkWriteDuringHash reports the longest wait of a write while a node hashes 3 million tuples. The
// log is in memory, so the disk adds nothing. before-max-ms is the same figure without a hash.
func BenchmarkWriteDuringHash(b *testing.B) {
	const tuples = 3_000_000
	cfg := testConfig("")
	cfg.Disk, cfg.SnapshotBytes, cfg.SnapshotEntries = inMemory(), 1<<40, 1<<40
	n := open(b, cfg)
	for first := 0; first < tuples; first += store.MaxUpdates {
		c := write(first)
		for i := first + 1; i < first+store.MaxUpdates; i++ {
			t := viewer(i / 3)
			t.Subject.ID = fmt.Sprint(i % 100_000)
			c.Updates = append(c.Updates, store.Update{Op: store.OpTouch, Tuple: t})
		}
		propose(b, n, c)
	}
	next := tuples
	// longestWrite writes about a thousand times a second until ctx ends.
	longestWrite := func(ctx context.Context) (longest time.Duration) {
		for sleep(ctx, time.Millisecond) {
			next++
			began := time.Now()
			propose(b, n, write(next))
			longest = max(longest, time.Since(began))
		}
		return longest
	}
	quiet, cancel := context.WithTimeout(b.Context(), 3*time.Second)
	defer cancel()
	before := longestWrite(quiet)
	var during time.Duration
	for b.Loop() {
		hashing, done := context.WithCancel(b.Context())
		go func() {
			defer done()
			if nodes, err := n.Nodes(b.Context(), true); err != nil || nodes[0].Hash == nil {
				b.Errorf("got %+v and the error %v, want a hash", nodes, err)
			}
		}()
		during = max(during, longestWrite(hashing))
	}
	b.ReportMetric(before.Seconds()*1000, "before-max-ms")
	b.ReportMetric(during.Seconds()*1000, "max-ms")
}
