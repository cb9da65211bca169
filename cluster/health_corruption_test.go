package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/test/harness"
)

// entryCorruption lists ways to corrupt a copy of a log entry.
var entryCorruption = map[string]func(*raft.Log){
	"data":     func(e *raft.Log) { e.Data = flipped(e.Data, len(e.Data)/2) },
	"term":     func(e *raft.Log) { e.Term++ },
	"type":     func(e *raft.Log) { e.Type = raft.LogNoop },
	"checksum": func(e *raft.Log) { e.Extensions = nil },
}

// corruptEntry changes an entry on the disk of a lab node.
func corruptEntry(t *testing.T, n *labNode, index uint64, change func(*raft.Log)) {
	t.Helper()
	// Raft counts a command as applied only a moment after its outcome is known.
	eventually(t, "Raft has counted the applied commands", func() bool { return n.raft.AppliedIndex() >= n.store.Revision() })
	e := logAt(t, n.Node, index)
	change(&e)
	if err := n.cfg.Disk.Log.StoreLog(&e); err != nil {
		t.Fatal(err)
	}
}

// missedWrites is a cluster with one stopped node, late, which has missed the entry at index and many others.
type missedWrites struct {
	leader, good *labNode
	late         Config
	index        uint64
	log          *lines
}

func startMissedWrites(t *testing.T, l *lab) missedWrites {
	t.Helper()
	log := new(lines)
	ids := l.startThree(t, func(c *Config) { c.Logger, c.TrailingBytes = log.logger(), 1 })
	leader := l.leaderOf(t, ids...)
	rest := followers(leader, ids)
	m := missedWrites{leader: l.nodes[leader], good: l.nodes[rest[0]], late: l.nodes[rest[1]].cfg, log: log}
	l.kill(rest[1])
	m.index = propose(t, m.leader.Node, write(0)).Revision
	for i := range 2 * disk.MinTrailingLogs {
		propose(t, m.leader.Node, write(1+i))
	}
	<-time.After(time.Second)
	return m
}

// awaitHandover waits until the old leader has reported corruption in file, and has given up leadership
// permanently.
func (m missedWrites) awaitHandover(t *testing.T, file string) {
	t.Helper()
	eventually(t, "the handover", func() bool { return !m.leader.IsLeader() })
	<-time.After(10 * time.Second)
	_, err := m.good.TransferLeadership(t.Context(), m.leader.cfg.NodeID)
	if alarm := alarmText(m.leader.Node, commitlog.AlarmFileCorrupt); err == nil || m.leader.IsLeader() || !strings.Contains(alarm, file) {
		t.Errorf("got the alarm %q, and a transfer to the node returned %v; want an alarm that names %s, and an error", alarm, err, file)
	}
	if !m.leader.Ready() {
		t.Errorf("got the error %v, want the node to keep answering", m.leader.Err())
	}
}

func TestCorruption_InTheLeadersLogDoesNotSpread(t *testing.T) {
	for name, change := range entryCorruption {
		t.Run(name, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				m := startMissedWrites(t, l)
				want := logAt(t, m.leader.Node, m.index)
				corruptEntry(t, m.leader, m.index, change)
				late := l.start(t, m.late)
				l.awaitReady(t, m.late.NodeID)
				var got raft.Log
				if err := m.late.Disk.Log.GetLog(m.index, &got); (err == nil && fmt.Sprint(got) != fmt.Sprint(want)) || !has(t, late, 0) {
					t.Errorf("the follower has stored %v, want %v", got, want)
				}
				m.awaitHandover(t, "the log")
				l.kill(m.leader.cfg.NodeID)
				if err := l.tryStart(m.leader.cfg); !errors.Is(err, ErrNeedsReplacement) {
					t.Errorf("a restart: got %v, want ErrNeedsReplacement", err)
				}
			})
		})
	}
}

// The leader's memory holds the only intact copy, and nobody can take over.
func TestCorruption_FollowerCatchesUpWhileTheThirdNodeIsDown(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		m := startMissedWrites(t, l)
		l.kill(m.good.cfg.NodeID)
		corruptEntry(t, m.leader, m.index, entryCorruption["data"])
		late := l.start(t, m.late)
		l.awaitReady(t, m.late.NodeID)
		eventually(t, "the handover", late.IsLeader)
		propose(t, late, write(1000))
		if !has(t, late, 0) {
			t.Error("the follower lacks the write of the damaged entry")
		}
	})
}

func TestCorruption_FollowerRejectsCorruptRequests(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		m := startMissedWrites(t, l)
		from, to := l.transports[m.leader.addr()], raft.ServerAddress(m.good.addr())
		last := harness.Must(m.good.disk.LastEntry())
		next := logAt(t, m.leader.Node, m.index)
		next.Index, next.Extensions = last.Index+1, nil
		for name, change := range entryCorruption {
			e := disk.WithChecksums([]*raft.Log{&next})[0]
			change(e)
			r := &raft.AppendEntriesRequest{
				RPCHeader: headerOf(m.leader.Node), Term: last.Term, PrevLogEntry: last.Index, PrevLogTerm: last.Term, Entries: []*raft.Log{e},
			}
			if err := from.AppendEntries("", to, r, new(raft.AppendEntriesResponse)); err == nil || m.good.raft.LastIndex() != last.Index {
				t.Fatalf("damaged %s: got %v and the last index %d, want an error and %d", name, err, m.good.raft.LastIndex(), last.Index)
			}
		}

		var file bytes.Buffer
		harness.Must(m.leader.store.Capture().WriteTo(&file))
		intact := file.Bytes()
		for name, content := range map[string][]byte{"content": flipped(intact, len(intact)/2), "end": intact[:len(intact)-1], "metadata": intact} {
			r := &raft.InstallSnapshotRequest{
				RPCHeader: headerOf(m.leader.Node), SnapshotVersion: raft.SnapshotVersionMax, Term: last.Term, LastLogIndex: last.Index + 9, LastLogTerm: last.Term,
				Configuration: raft.EncodeConfiguration(raft.Configuration{Servers: m.leader.transport.Members()}), Size: int64(len(content)),
			}
			r.Peers = transport.SnapshotSum(r)
			if name == "metadata" {
				r.Configuration = flipped(r.Configuration, 0)
			}
			err := from.InstallSnapshot("", to, r, new(raft.InstallSnapshotResponse), bytes.NewReader(content))
			if covered := m.good.Status().SnapshotIndex; err == nil || covered > 0 {
				t.Fatalf("damaged %s of a snapshot: got %v and a snapshot at %d, want an error and none", name, err, covered)
			}
		}
	})
}

func TestCorruption_OfAnEntryThatIsNotAppliedStopsTheNodeWithoutAPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		m := startMissedWrites(t, l)
		l.kill(m.good.cfg.NodeID)
		l.cut(m.leader.cfg.NodeID)
		n := l.start(t, m.good.cfg)
		corruptEntry(t, l.nodes[m.good.cfg.NodeID], m.index, entryCorruption["data"])
		l.heal()
		<-n.Failed()
		if !errors.As(n.Err(), new(*CorruptError)) {
			t.Errorf("got %v, want a CorruptError", n.Err())
		}
	})
}

func TestCorruption_InTheLeadersSnapshotDoesNotSpread(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		m := startMissedWrites(t, l)
		harness.Must(0, m.leader.Snapshot())
		snapshots := m.leader.cfg.Disk.Snapshots.(*memorySnapshots)
		snapshots.mu.Lock()
		snapshots.state = flipped(snapshots.state, len(snapshots.state)/2)
		snapshots.mu.Unlock()
		l.start(t, m.late)
		l.awaitReady(t, m.late.NodeID)
		m.awaitHandover(t, "snapshot")
	})
}

// overwrite changes a file in place, as a faulty disk does under a running node.
func overwrite(t *testing.T, name string, change func([]byte) []byte) {
	t.Helper()
	f := harness.Must(os.OpenFile(name, os.O_WRONLY, 0))
	_, err := f.Write(change(harness.Must(os.ReadFile(name))))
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
	// lengthenLeaves gives leaf pages too high an overflow count. bbolt can still read these pages, but
	// freeing them would also free the following pages.
	lengthenLeaves = changeLeaves(12)
)

// changeLeaves returns a function that flips a bit in the byte at offset of all leaf pages with log entries.
func changeLeaves(offset int) func([]byte) []byte {
	return func(b []byte) []byte {
		size := os.Getpagesize()
		for at := 2 * size; at+size <= len(b); at += size {
			if binary.NativeEndian.Uint64(b[at:]) == uint64(at/size) && bytes.Contains(b[at:at+size], []byte("viewer")) {
				b[at+offset] ^= 0x40
			}
		}
		return b
	}
}

func TestCorruption_SingleNodeFindsItAndSavesItsState(t *testing.T) {
	for name, c := range map[string]struct {
		pattern string
		change  func([]byte) []byte
		// canStart is true if the node can start again, because a snapshot covers the corruption.
		canStart bool
	}{
		"data of entries":     {"raft.db", replacing("viewer", "viewes"), true},
		"undecodable entries": {"raft.db", replacing("\xa5Index", "\xc1Index"), true},
		"key of an entry":     {"raft.db", replacing("\x00\x00\x00\x00\x00\x00\x00\x46", "\x00\x00\x00\x00\x00\x00\x01\x46"), false},
		"pages":               {"raft.db", breakLeaves, false},
		"overflow of pages":   {"raft.db", lengthenLeaves, false},
		"meta page":           {"raft.db", func(b []byte) []byte { return flipped(b, 0) }, false},
		"term":                {"raft.db", replacing("CurrentTerm", "CurrentTern"), false},
		"snapshot":            {"snapshots/*/state.bin", func(b []byte) []byte { return flipped(b, len(b)/2) }, true},
		"snapshot's members":  {"snapshots/*/meta.json", replacing(`"n1"`, `"n3"`), true},
		"snapshot's metadata": {"snapshots/*/meta.json", replacing("{", "z"), true},
		"identity":            {"node.json", replacing(`"cluster_id"`, `"cluster_ie"`), false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := testConfig(fastDir(t))
			n := open(t, cfg)
			for i := range 80 {
				propose(t, n, write(i))
				if i == 40 {
					harness.Must(0, n.Snapshot())
				}
			}
			file := harness.Must(filepath.Glob(filepath.Join(cfg.DataDir, c.pattern)))[0]
			overwrite(t, file, c.change)
			want := stateOf(t, n)
			n.disk.Verify(t.Context())
			if alarm := alarmText(n, commitlog.AlarmFileCorrupt); !strings.Contains(alarm, filepath.Base(file)) {
				t.Fatalf("got the alarm %q, want one that names %s", alarm, file)
			}
			eventually(t, "a snapshot", func() bool { return n.Status().SnapshotIndex >= want.Revision })
			if !n.Ready() || !has(t, n, 79) {
				t.Fatalf("got the error %v, want the node to keep answering", n.Err())
			}
			closed(t, n)
			if !c.canStart {
				_ = wantRejected(t, cfg, filepath.Base(file))
			} else if got := stateOf(t, open(t, cfg)); got != want {
				t.Errorf("after a restart, got the state %v, want %v", got, want)
			}
		})
	}
}

func TestCorruption_WriteThatMeetsACorruptPageStopsTheNode(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	for i := range 40 {
		propose(t, n, write(i))
	}
	overwrite(t, filepath.Join(cfg.DataDir, "raft.db"), breakLeaves)
	if _, err := n.Propose(t.Context(), write(40)); !errors.Is(err, ErrUnknownOutcome) {
		t.Errorf("got %v, want ErrUnknownOutcome", err)
	}
	<-n.Failed()
	if !errors.Is(n.Err(), ErrNeedsReplacement) {
		t.Errorf("got %v, want ErrNeedsReplacement", n.Err())
	}
}

func TestCorruption_IsFoundWithoutARequestUnlessTheChecksAreOff(t *testing.T) {
	for interval, want := range map[time.Duration]bool{10 * time.Second: true, -1: false} {
		labTest(t, func(t *testing.T, l *lab) {
			nodes := l.startWithCanary(t, func(c *Config) { c.VerifyInterval = interval })
			revision := nodes[1].store.Revision()
			corruptEntry(t, l.nodes[nodes[1].cfg.NodeID], revision, entryCorruption["data"])
			<-time.After(15 * time.Second)
			if got := isAlarmActive(nodes[1], commitlog.AlarmFileCorrupt); got != want {
				t.Errorf("with the interval %v: got an alarm: %v, want %v", interval, got, want)
			}
			if got := nodes[1].systemRecord(markKey) != nil; got != want {
				t.Errorf("with the interval %v: got a round of hashes: %v, want %v", interval, got, want)
			}
		})
	}
}

func TestCorruption_AuditFileRaisesTheAlarm(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		nodes := l.startWithCanary(t, func(c *Config) { c.AuditDir = fastDir(t) })
		corrupted := nodes[1]
		// A record of the next day finishes the first file.
		for _, n := range nodes {
			l.setClock(n.cfg.NodeID, 25*time.Hour)
		}
		var sealed []string
		next := 0
		eventually(t, "a sealed file", func() bool {
			next++
			propose(t, nodes[0], write(next))
			harness.Must(0, corrupted.disk.Trail.Sync())
			sealed = harness.Must(filepath.Glob(filepath.Join(corrupted.cfg.AuditDir, "changes", "*.zst")))
			return len(sealed) > 0
		})
		harness.Must(0, corrupted.Wait(t.Context(), nodes[0].store.Revision()))
		synctest.Wait()
		corruptFile(t, sealed[0], func(b []byte) []byte { return flipped(b, len(b)/2) })
		if got := harness.Must(corrupted.disk.Trail.ChangesPart(t.Context(), audit.Request{})); got.After == 0 && len(got.Lines) > 0 {
			t.Fatalf("got the records %q from the damaged file, want a gap", got.Lines)
		}
		if got := alarmText(corrupted, commitlog.AlarmFileCorrupt); !strings.Contains(got, sealed[0]) {
			t.Errorf("got the alarm %q, want one that names %s", got, sealed[0])
		}
	})
}

func TestCorruption_StartRemovesWhatTheSnapshotCovers(t *testing.T) {
	cfg, want := writtenDir(t, nil)
	newest, newestDir := newestSnapshot(cfg)
	b := harness.Must(disk.OpenLogFile(filepath.Join(cfg.DataDir, "raft.db")))
	var e raft.Log
	harness.Must(0, b.GetLog(newest.Index-3, &e))
	entryCorruption["term"](&e)
	harness.Must(0, errors.Join(b.StoreLog(&e), b.Close()))
	for _, dir := range harness.Must(filepath.Glob(filepath.Join(cfg.DataDir, "snapshots", "*"))) {
		if dir != newestDir {
			corruptFile(t, filepath.Join(dir, "meta.json"), replacing("{", "z"))
		}
	}
	n := open(t, cfg)
	if got, first := stateOf(t, n), harness.Must(n.disk.Log.FirstIndex()); got != want || first != e.Index+1 {
		t.Errorf("got the state %v and a log from entry %d, want %v and %d", got, first, want, e.Index+1)
	}
}

func TestCorruption_OfTheVoteOrTheIdentityIsRejectedAtTheStart(t *testing.T) {
	for file, change := range map[string]func([]byte) []byte{
		"raft.db":   replacing("LastVoteTerm", "LastVoteTern"),
		"node.json": replacing(`"cluster_id"`, `"cluster_ie"`),
	} {
		cfg, _, _, _ := dirWithoutSnapshot(t)
		corruptFile(t, filepath.Join(cfg.DataDir, file), change)
		_ = wantRejected(t, cfg, file)
	}
}

// A snapshot can have valid checksums and still be unreadable, if the sender's memory was corrupt.
func TestCorruption_ReceivedSnapshotThatCannotBeLoadedIsRemoved(t *testing.T) {
	cfg, want := writtenDir(t, nil)
	n := open(t, cfg)
	snaps := n.disk.Snapshots
	before := harness.Must(snaps.Newest())
	sink := harness.Must(snaps.Create(before.Version, before.Index+1000, before.Term, before.Configuration, before.ConfigurationIndex, n.transport))
	harness.Must(0, errors.Join(fsmSnapshot{n.store.Capture()}.Persist(sink), sink.Close()))
	_, content, err := snaps.Open(sink.ID())
	harness.Must(0, errors.Join(err, content.Close()))
	if err := n.newFSM().Restore(io.NopCloser(strings.NewReader("unreadable"))); err == nil {
		t.Fatal("the snapshot was loaded")
	}
	if got := harness.Must(snaps.Newest()); got.ID != before.ID {
		t.Errorf("the newest snapshot is %s, want %s", got.ID, before.ID)
	}
	closed(t, n)
	if got := stateOf(t, open(t, cfg)); got != want {
		t.Errorf("after a restart, got the state %v, want %v", got, want)
	}
}
