package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/audit"
)

// entryDamage lists ways to damage a copy of a log entry.
var entryDamage = map[string]func(*raft.Log){
	"data":     func(e *raft.Log) { e.Data = flipped(e.Data, len(e.Data)/2) },
	"term":     func(e *raft.Log) { e.Term++ },
	"type":     func(e *raft.Log) { e.Type = raft.LogNoop },
	"checksum": func(e *raft.Log) { e.Extensions = nil },
}

// damageEntry changes an entry on the disk of a lab node.
func damageEntry(t *testing.T, n *labNode, index uint64, change func(*raft.Log)) {
	t.Helper()
	e := logAt(t, n.Node, index)
	change(&e)
	if err := n.cfg.Disk.Log.StoreLog(&e); err != nil {
		t.Fatal(err)
	}
}

// forgetRecent removes the copies of entries in n's memory, as many later writes would.
func forgetRecent(t *testing.T, n *Node) {
	t.Helper()
	// Raft counts a command as applied only a moment after its outcome is known.
	eventually(t, "Raft has counted the applied commands", func() bool { return n.raft.AppliedIndex() >= n.store.Revision() })
	log := n.logs.verified
	log.mu.Lock()
	defer log.mu.Unlock()
	log.recent.truncate(0)
}

// missedWrites is a cluster in which the node late is down, and has missed the entry at index and many more.
type missedWrites struct {
	leader, good *labNode
	late         Config
	index        uint64
	log          *lines
}

func startMissedWrites(t *testing.T, l *lab) missedWrites {
	t.Helper()
	log := new(lines)
	ids := l.startThree(t, func(c *Config) { c.Logger = log.logger() })
	leader := l.leaderOf(t, ids...)
	rest := followers(leader, ids)
	m := missedWrites{leader: l.nodes[leader], good: l.nodes[rest[0]], late: l.nodes[rest[1]].cfg, log: log}
	l.kill(rest[1])
	m.index = propose(t, m.leader.Node, write(0)).Revision
	for i := range 2 * minTrailingLogs {
		propose(t, m.leader.Node, write(1+i))
	}
	<-time.After(time.Second)
	return m
}

// awaitRepair waits until the old leader has found and repaired damage in file.
func (m missedWrites) awaitRepair(t *testing.T, file string) {
	t.Helper()
	eventually(t, "the repair", func() bool { return len(m.log.matching("a damaged file has been replaced")) > 0 })
	found := m.log.matching(`"a file is damaged"`)
	if len(found) == 0 || !strings.Contains(found[0], file) || !strings.Contains(found[0], "repair=") {
		t.Errorf("got the log lines %q, want one with %s and the repair", found, file)
	}
	if got := alarmText(m.leader.Node, member.AlarmDamagedFile); got != "" || m.leader.eligibility.strictest() != unrestricted {
		t.Errorf("after the repair, got the alarm %q and restriction %d, want none", got, m.leader.eligibility.strictest())
	}
}

func TestDamage_InTheLeadersLogDoesNotSpread(t *testing.T) {
	for name, change := range entryDamage {
		t.Run(name, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				m := startMissedWrites(t, l)
				want := logAt(t, m.leader.Node, m.index)
				damageEntry(t, m.leader, m.index, change)
				forgetRecent(t, m.leader.Node)
				late := l.start(t, m.late)
				l.awaitReady(t, m.late.NodeID)
				var got raft.Log
				if err := m.late.Disk.Log.GetLog(m.index, &got); err == nil && fmt.Sprint(got) != fmt.Sprint(want) || !has(t, late, 0) {
					t.Errorf("the follower has stored %v, want %v", got, want)
				}
				m.awaitRepair(t, "the log")
				l.kill(m.leader.cfg.NodeID)
				l.start(t, m.leader.cfg)
				l.awaitReady(t, m.leader.cfg.NodeID)
			})
		})
	}
}

func TestDamage_LeaderHandsOverWhileItCannotRepair(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		m := startMissedWrites(t, l)
		damageEntry(t, m.leader, m.index, entryDamage["data"])
		forgetRecent(t, m.leader.Node)
		snapshots := m.leader.cfg.Disk.Snapshots.(*memorySnapshots)
		snapshots.isFailing.Store(true)
		l.start(t, m.late)
		l.awaitReady(t, m.late.NodeID)
		<-time.After(10 * time.Second)
		_, err := m.good.TransferLeadership(t.Context(), m.leader.cfg.NodeID)
		if alarm := alarmText(m.leader.Node, member.AlarmDamagedFile); err == nil || m.leader.IsLeader() || !strings.Contains(alarm, "the log") {
			t.Errorf("got the alarm %q, and a transfer to the node returned %v; want an alarm that names the file, and an error", alarm, err)
		}
		snapshots.isFailing.Store(false)
		m.awaitRepair(t, "the log")
	})
}

func TestDamage_FollowerCatchesUpWhileTheThirdNodeIsDown(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, *Node){
		"from the copy in memory": func(*testing.T, *Node) {},
		"from the snapshot": func(t *testing.T, leader *Node) {
			forgetRecent(t, leader)
			if err := leader.Snapshot(); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				m := startMissedWrites(t, l)
				prepare(t, m.leader.Node)
				l.kill(m.good.cfg.NodeID)
				damageEntry(t, m.leader, m.index, entryDamage["data"])
				late := l.start(t, m.late)
				l.awaitReady(t, m.late.NodeID)
				propose(t, late, write(1000))
				m.awaitRepair(t, "the log")
			})
		})
	}
}

func TestDamage_UnconfirmedMemoryIsSavedOnlyByForce(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		m := startMissedWrites(t, l)
		l.kill(m.good.cfg.NodeID)
		damageEntry(t, m.leader, m.index, entryDamage["data"])
		forgetRecent(t, m.leader.Node)
		late := l.start(t, m.late)
		<-time.After(30 * time.Second)
		request := member.SnapshotRequest{ID: m.leader.cfg.NodeID}
		if got := must(late.TakeSnapshots(t.Context(), request))[0]; !strings.Contains(got.Problem, "--force") {
			t.Errorf("got %+v, want a refusal that names --force", got)
		}
		alarm := alarmText(m.leader.Node, member.AlarmDamagedFile)
		if covered := must(m.leader.disk.snaps.newest()); covered > 0 || late.Err() != nil || !strings.Contains(alarm, "do not restart") {
			t.Fatalf("got a snapshot at %d, the follower's error %v and the alarm %q; want only the alarm", covered, late.Err(), alarm)
		}
		request.Force = true
		if got := must(late.TakeSnapshots(t.Context(), request))[0]; got.Problem != "" {
			t.Fatal(got.Problem)
		}
		l.awaitReady(t, m.late.NodeID)
		propose(t, late, write(1000))
	})
}

func TestTakeSnapshots_RefusesADivergedMemory(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.nodes[l.leaderOf(t, ids...)]
		wrong := l.nodes[followers(leader.cfg.NodeID, ids)[0]]
		for _, result := range must(leader.TakeSnapshots(t.Context(), member.SnapshotRequest{All: true})) {
			if result.Problem != "" || result.Index == 0 || result.Index != must(l.nodes[result.ID].disk.snaps.newest()) {
				t.Errorf("got %+v, want the index of a new snapshot", result)
			}
		}
		cluster, _ := wrong.store.Cluster()
		wrong.store.SetCluster(cluster, newSecret())
		got := must(leader.TakeSnapshots(t.Context(), member.SnapshotRequest{ID: wrong.cfg.NodeID, Force: true}))
		if len(got) != 1 || !strings.Contains(got[0].Problem, "differs") {
			t.Errorf("got %+v, want a refusal because the data differs", got)
		}
		_, err := leader.TakeSnapshots(t.Context(), member.SnapshotRequest{})
		wantRefusal(t, err, "UNKNOWN_NODE")
		l.awaitReady(t, ids...)
	})
}

func TestDamage_FollowerRefusesDamagedRequests(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		m := startMissedWrites(t, l)
		from, to := l.transports[m.leader.addr()], raft.ServerAddress(m.good.addr())
		last := must(m.good.lastEntry())
		next := logAt(t, m.leader.Node, m.index)
		next.Index, next.Extensions = last.index+1, nil
		for name, change := range entryDamage {
			e := withChecksums([]*raft.Log{&next})[0]
			change(e)
			r := &raft.AppendEntriesRequest{
				RPCHeader: m.leader.rpcHeader(), Term: last.term, PrevLogEntry: last.index, PrevLogTerm: last.term, Entries: []*raft.Log{e},
			}
			if err := from.AppendEntries("", to, r, new(raft.AppendEntriesResponse)); err == nil || m.good.raft.LastIndex() != last.index {
				t.Fatalf("damaged %s: got %v and the last index %d, want an error and %d", name, err, m.good.raft.LastIndex(), last.index)
			}
		}

		var file bytes.Buffer
		must(m.leader.store.Capture().WriteTo(&file))
		intact := file.Bytes()
		for name, content := range map[string][]byte{"content": flipped(intact, len(intact)/2), "end": intact[:len(intact)-1], "metadata": intact} {
			r := &raft.InstallSnapshotRequest{
				RPCHeader: m.leader.rpcHeader(), SnapshotVersion: raft.SnapshotVersionMax, Term: last.term, LastLogIndex: last.index + 9, LastLogTerm: last.term,
				Configuration: raft.EncodeConfiguration(raft.Configuration{Servers: m.leader.members()}), Size: int64(len(content)),
			}
			r.Peers = snapshotSum(r)
			if name == "metadata" {
				r.Configuration = flipped(r.Configuration, 0)
			}
			err := from.InstallSnapshot("", to, r, new(raft.InstallSnapshotResponse), bytes.NewReader(content))
			if covered := must(m.good.disk.snaps.newest()); err == nil || covered > 0 {
				t.Fatalf("damaged %s of a snapshot: got %v and a snapshot at %d, want an error and none", name, err, covered)
			}
		}
	})
}

// A leader repeats entries after a broken connection. A follower must accept that, although it can no longer read them.
func TestDamage_FollowerAcceptsEntriesThatItHasApplied(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		m := startMissedWrites(t, l)
		previous, e := logAt(t, m.leader.Node, m.index), logAt(t, m.leader.Node, m.index+1)
		if got := must(m.good.TakeSnapshots(t.Context(), member.SnapshotRequest{ID: m.good.cfg.NodeID}))[0]; must(m.good.logs.FirstIndex()) <= e.Index {
			t.Fatalf("got %+v, but the log still has entry %d", got, e.Index)
		}
		r := &raft.AppendEntriesRequest{
			RPCHeader: m.leader.rpcHeader(), Term: e.Term, PrevLogEntry: previous.Index, PrevLogTerm: previous.Term, Entries: []*raft.Log{&e},
		}
		var resp raft.AppendEntriesResponse
		if err := l.transports[m.leader.addr()].AppendEntries("", raft.ServerAddress(m.good.addr()), r, &resp); err != nil || !resp.Success {
			t.Errorf("got %+v, %v; want a success", resp, err)
		}
	})
}

func TestDamage_OfAnEntryThatIsNotAppliedStopsTheNodeWithoutAPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		m := startMissedWrites(t, l)
		l.kill(m.good.cfg.NodeID)
		l.cut(m.leader.cfg.NodeID)
		n := l.start(t, m.good.cfg)
		damageEntry(t, l.nodes[m.good.cfg.NodeID], m.index, entryDamage["data"])
		forgetRecent(t, n)
		l.heal()
		<-n.Failed()
		if !errors.As(n.Err(), new(*CorruptError)) {
			t.Errorf("got %v, want a CorruptError", n.Err())
		}
	})
}

func TestDamage_InTheLeadersSnapshotDoesNotSpread(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		m := startMissedWrites(t, l)
		if got := must(m.leader.TakeSnapshots(t.Context(), member.SnapshotRequest{ID: m.leader.cfg.NodeID}))[0]; got.Problem != "" {
			t.Fatal(got.Problem)
		}
		snapshots := m.leader.cfg.Disk.Snapshots.(*memorySnapshots)
		snapshots.mu.Lock()
		snapshots.state = flipped(snapshots.state, len(snapshots.state)/2)
		snapshots.mu.Unlock()
		l.start(t, m.late)
		l.awaitReady(t, m.late.NodeID)
		m.awaitRepair(t, "snapshot")
	})
}

// overwrite changes a file in place, as a faulty disk does under a running node.
func overwrite(t *testing.T, name string, change func([]byte) []byte) {
	t.Helper()
	f := must(os.OpenFile(name, os.O_WRONLY, 0))
	_, err := f.Write(change(must(os.ReadFile(name))))
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

func replacing(old, replacement string) func([]byte) []byte {
	return func(b []byte) []byte { return bytes.ReplaceAll(b, []byte(old), []byte(replacement)) }
}

var (
	// breakLeaves gives pages an invalid type, on which bbolt panics.
	breakLeaves = changeLeaves(8)
	// lengthenLeaves gives pages too many overflow pages. bbolt can still read them, but would free the others with them.
	lengthenLeaves = changeLeaves(12)
)

// changeLeaves returns a function that flips a bit in the byte at offset of all leaf pages with log entries.
func changeLeaves(offset int) func([]byte) []byte {
	return func(b []byte) []byte {
		size := os.Getpagesize()
		for at := 2 * size; at+size <= len(b); at += size {
			if nativeEndian.Uint64(b[at:]) == uint64(at/size) && bytes.Contains(b[at:at+size], []byte("viewer")) {
				b[at+offset] ^= 0x40
			}
		}
		return b
	}
}

func TestDamage_RunningNodeFindsAndRepairsItsFiles(t *testing.T) {
	for name, c := range map[string]struct {
		pattern string
		change  func([]byte) []byte
	}{
		"data of entries":     {"raft.db", replacing("viewer", "viewes")},
		"undecodable entries": {"raft.db", replacing("\xa5Index", "\xc1Index")},
		"key of an entry":     {"raft.db", replacing("\x00\x00\x00\x00\x00\x00\x00\x46", "\x00\x00\x00\x00\x00\x00\x01\x46")},
		"pages":               {"raft.db", breakLeaves},
		"overflow of pages":   {"raft.db", lengthenLeaves},
		"meta page":           {"raft.db", func(b []byte) []byte { return flipped(b, 0) }},
		"term":                {"raft.db", replacing("CurrentTerm", "CurrentTern")},
		"snapshot":            {"snapshots/*/state.bin", func(b []byte) []byte { return flipped(b, len(b)/2) }},
		"snapshot's members":  {"snapshots/*/meta.json", replacing(`"n1"`, `"n3"`)},
		"snapshot's metadata": {"snapshots/*/meta.json", replacing("{", "z")},
		"identity":            {"node.json", replacing(`"cluster_id"`, `"cluster_ie"`)},
	} {
		t.Run(name, func(t *testing.T) {
			var log lines
			cfg := testConfig(fastDir(t))
			cfg.Logger = log.logger()
			n := open(t, cfg)
			for i := range 80 {
				propose(t, n, write(i))
				if i == 40 {
					must(0, n.Snapshot())
				}
			}
			forgetRecent(t, n)
			file := must(filepath.Glob(filepath.Join(cfg.DataDir, c.pattern)))[0]
			overwrite(t, file, c.change)
			n.scrub(t.Context())
			if found := log.matching(`"a file is damaged"`); len(found) != 1 || !strings.Contains(found[0], filepath.Base(file)) {
				t.Fatalf("got the log lines %q, want one that names %s", found, file)
			}
			eventually(t, "the repair", func() bool { return len(n.alarms.Active()) == 0 })
			propose(t, n, write(80))
			want := stateOf(t, n)
			closed(t, n)
			log.reset()
			if got := stateOf(t, open(t, cfg)); got != want || len(log.matching("damaged")) > 0 {
				t.Errorf("after a restart, got the state %v and %q; want %v and no damage", got, log.matching("damaged"), want)
			}
		})
	}
}

func TestDamage_WriteThatMeetsADamagedPageSucceeds(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	for i := range 40 {
		propose(t, n, write(i))
	}
	// The node must have copies of the entries even if it has not written them since its start.
	closed(t, n)
	n = open(t, cfg)
	overwrite(t, filepath.Join(cfg.DataDir, "raft.db"), breakLeaves)
	propose(t, n, write(40))
	want := stateOf(t, n)
	closed(t, n)
	if got := stateOf(t, open(t, cfg)); got != want {
		t.Errorf("after a restart, got the state %v, want %v", got, want)
	}
}

// writesOnUnlock is a lock that calls write whenever it is released, and counts how often that happens.
type writesOnUnlock struct {
	write   func()
	unlocks int
}

func (*writesOnUnlock) Lock() {}

func (w *writesOnUnlock) Unlock() {
	w.unlocks++
	w.write()
}

func TestCheckBoltInUse_BlocksWritesOnlyAfterADeletion(t *testing.T) {
	f := must(openBolt(filepath.Join(fastDir(t), "raft.db")))
	defer f.Close()
	var last uint64
	appendEntries := func() {
		for range 100 {
			last++
			must(0, errors.Join(f.StoreLog(&raft.Log{Index: last, Data: make([]byte, 500)}), f.SetUint64([]byte("term"), last)))
		}
	}
	appendEntries()
	appends := &writesOnUnlock{write: appendEntries}
	if err := checkBoltInUse(f.path, appends); err != nil || appends.unlocks != 1 {
		t.Errorf("beside appends: got the error %v and %d locks, want no error and 1 lock", err, appends.unlocks)
	}
	deletions := &writesOnUnlock{write: func() {
		must(0, f.DeleteRange(1, last))
		appendEntries()
	}}
	if err := checkBoltInUse(f.path, deletions); err != nil || deletions.unlocks != 2 {
		t.Errorf("beside a deletion: got the error %v and %d locks, want no error and 2 locks", err, deletions.unlocks)
	}
}

func TestDamage_AuditFileRaisesTheAlarmUntilAMemberSuppliesIt(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, func(c *Config) { c.AuditDir = fastDir(t) })
		sick := nodes[1]
		// A record of the next day finishes the first file.
		for _, n := range nodes {
			l.setClock(n.cfg.NodeID, 25*time.Hour)
		}
		var sealed []string
		next := 0
		eventually(t, "a sealed file", func() bool {
			next++
			propose(t, nodes[0], write(next))
			must(0, sick.disk.trail.Sync())
			sealed = must(filepath.Glob(filepath.Join(sick.cfg.AuditDir, "changes", "*.zst")))
			return len(sealed) > 0
		})
		must(0, sick.Wait(t.Context(), nodes[0].store.Revision()))
		synctest.Wait()
		want := must(sick.Audit(t.Context(), audit.Query{Tenant: DefaultTenant})).Records
		damage(t, sealed[0], func(b []byte) []byte { return flipped(b, len(b)/2) })
		l.cut(sick.cfg.NodeID)
		if _, err := sick.disk.trail.ChangesPart(t.Context(), 0); err == nil {
			t.Fatal("got records from the damaged file, want an error")
		}
		eventually(t, "an alarm that names the file", func() bool { return strings.Contains(alarmText(sick, member.AlarmDamagedFile), sealed[0]) })
		l.reconnect(sick.cfg.NodeID)
		<-time.After(maxFileRepairPause)
		eventually(t, "the end of the alarm", func() bool { return !isAlarmActive(sick, member.AlarmDamagedFile) })
		if got := must(sick.Audit(t.Context(), audit.Query{Tenant: DefaultTenant})).Records; len(got) == 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("got the records %+v, want %+v", got, want)
		}
	})
}

func TestDamage_StartRemovesWhatTheSnapshotCovers(t *testing.T) {
	cfg, want := writtenDir(t, nil)
	newest, newestDir := newestSnapshot(cfg)
	b := must(openBolt(filepath.Join(cfg.DataDir, "raft.db")))
	var e raft.Log
	must(0, b.GetLog(newest.Index-3, &e))
	entryDamage["term"](&e)
	must(0, errors.Join(b.StoreLog(&e), b.Close()))
	for _, dir := range must(filepath.Glob(filepath.Join(cfg.DataDir, "snapshots", "*"))) {
		if dir != newestDir {
			damage(t, filepath.Join(dir, "meta.json"), replacing("{", "z"))
		}
	}
	n := open(t, cfg)
	if got, first := stateOf(t, n), must(n.logs.FirstIndex()); got != want || first != e.Index+1 {
		t.Errorf("got the state %v and a log from entry %d, want %v and %d", got, first, want, e.Index+1)
	}
}

func TestDamage_OfTheVoteOrTheIdentityIsRefusedAtTheStart(t *testing.T) {
	for file, change := range map[string]func([]byte) []byte{
		"raft.db":   replacing("LastVoteTerm", "LastVoteTern"),
		"node.json": replacing(`"cluster_id"`, `"cluster_ie"`),
	} {
		cfg, _, _, _ := dirWithoutSnapshot(t)
		damage(t, filepath.Join(cfg.DataDir, file), change)
		_ = wantRefused(t, cfg, file)
	}
}

// A snapshot can have valid checksums and still be unreadable, if the sender's memory was damaged.
func TestDamage_ReceivedSnapshotThatCannotBeLoadedIsRemoved(t *testing.T) {
	cfg, want := writtenDir(t, nil)
	n := open(t, cfg)
	snaps := n.disk.snaps
	before := must(snaps.newestMeta())
	sink := must(snaps.Create(before.Version, before.Index+1000, before.Term, before.Configuration, before.ConfigurationIndex, n.transport))
	must(0, errors.Join(fsmSnapshot{n.store.Capture()}.Persist(sink), sink.Close()))
	_, content, err := snaps.Open(sink.ID())
	must(0, errors.Join(err, content.Close()))
	if err := n.newFSM().Restore(io.NopCloser(strings.NewReader("unreadable"))); err == nil {
		t.Fatal("the snapshot was loaded")
	}
	if got := must(snaps.newestMeta()); got.ID != before.ID {
		t.Errorf("the newest snapshot is %s, want %s", got.ID, before.ID)
	}
	closed(t, n)
	if got := stateOf(t, open(t, cfg)); got != want {
		t.Errorf("after a restart, got the state %v, want %v", got, want)
	}
}
