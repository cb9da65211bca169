package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

// writtenDir returns a data directory with a snapshot and log entries behind it,
// and its state.
func writtenDir(t testing.TB, change func(*Config)) (Config, state) {
	t.Helper()
	cfg := testConfig(fastDir(t))
	cfg.TrailingBytes = 1
	if change != nil {
		change(&cfg)
	}
	n := open(t, cfg)
	for i := range 600 {
		propose(t, n, write(i))
		if i == 50 || i == 550 {
			if err := n.Snapshot(); err != nil {
				t.Fatal(err)
			}
		}
	}
	s := stateOf(t, n)
	closed(t, n)
	return cfg, s
}

// wantRejected opens cfg and checks that the error names the file and a fix.
func wantRejected(t *testing.T, cfg Config, file string) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	n, err := Open(ctx, cfg)
	var corrupt *CorruptError
	switch {
	case err == nil:
		n.Close()
		t.Fatal("a damaged dir was opened")
	case !errors.As(err, &corrupt):
		t.Fatalf("not a CorruptError: %v", err)
	case !strings.Contains(corrupt.File, file) || !strings.Contains(err.Error(), corrupt.File) || !errors.Is(err, ErrNeedsReplacement):
		t.Fatalf("it does not say what to do with %s: %v", file, err)
	}
	return err
}

// corruptFile rewrites a file.
func corruptFile(t testing.TB, name string, change func([]byte) []byte) {
	t.Helper()
	data, err := os.ReadFile(name)
	if err == nil {
		// Create a new file: bbolt may still hold the lock of one that it
		// failed to open.
		err = os.Remove(name)
	}
	if err == nil {
		err = os.WriteFile(name, change(data), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// newestSnapshot returns the metadata and the directory of the newest snapshot, which must be intact.
func newestSnapshot(cfg Config) (raft.SnapshotMeta, string) {
	d := unstarted(cfg).disk
	defer d.Close()
	newest := harness.Must(d.Snapshots.Newest())
	return newest, filepath.Join(cfg.DataDir, "snapshots", newest.ID)
}

func TestCorrupt_NewestSnapshotRejected(t *testing.T) {
	for name, change := range map[string]func([]byte) []byte{
		"flipped":   func(b []byte) []byte { b[len(b)/2] ^= 1; return b },
		"truncated": func(b []byte) []byte { return b[:len(b)/2] },
		"empty":     func([]byte) []byte { return nil },
	} {
		for _, file := range []string{"state.bin", "meta.json"} {
			t.Run(name+" "+file, func(t *testing.T) {
				cfg, _ := writtenDir(t, nil)
				newest, dir := newestSnapshot(cfg)
				corruptFile(t, filepath.Join(dir, file), change)
				_ = wantRejected(t, cfg, newest.ID)
			})
		}
	}
}

func TestCorrupt_MissingNewestSnapshotRejected(t *testing.T) {
	cfg, _ := writtenDir(t, nil)
	_, newest := newestSnapshot(cfg)
	if err := os.RemoveAll(newest); err != nil {
		t.Fatal(err)
	}
	// The entries between the older snapshot and the log are missing.
	_ = wantRejected(t, cfg, "raft.db")
}

func TestCorrupt_UnfinishedSnapshotIsRemoved(t *testing.T) {
	cfg, want := writtenDir(t, nil)
	tmp := filepath.Join(cfg.DataDir, "snapshots", "9-9999-9.tmp")
	if err := os.MkdirAll(tmp, 0o700); err != nil {
		t.Fatal(err)
	}
	if got := stateOf(t, open(t, cfg)); got != want {
		t.Errorf("state %v, want %v", got, want)
	}
	if _, err := os.Stat(tmp); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("left behind: %v, want os.ErrNotExist", err)
	}
}

func TestCorrupt_LogRejected(t *testing.T) {
	for name, change := range map[string]func([]byte) []byte{
		"truncated": func(b []byte) []byte { return b[:len(b)/3] },
		"zeroed":    func(b []byte) []byte { return make([]byte, len(b)) },
		"no metas":  func(b []byte) []byte { clear(b[:8192]); return b },
		"not bolt":  func([]byte) []byte { return []byte("hello") },
		// Neither bbolt nor Raft would detect this. Flip the bit in all copies,
		// because some are in unused pages.
		"bit in a command": func(b []byte) []byte {
			return bytes.ReplaceAll(b, []byte("viewer"), []byte("viewes"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, _ := writtenDir(t, nil)
			corruptFile(t, filepath.Join(cfg.DataDir, "raft.db"), change)
			_ = wantRejected(t, cfg, "raft.db")
		})
	}
}

func TestCorrupt_MissingFilesRejected(t *testing.T) {
	for _, c := range []struct {
		file string
		gone []string
	}{
		{"node.json", []string{"node.json"}},
		{"raft.db", []string{"raft.db"}},
		{"raft.db", []string{"raft.db", "snapshots"}},
	} {
		t.Run(strings.Join(c.gone, " and "), func(t *testing.T) {
			cfg, _ := writtenDir(t, nil)
			for _, name := range c.gone {
				if err := os.RemoveAll(filepath.Join(cfg.DataDir, name)); err != nil {
					t.Fatal(err)
				}
			}
			_ = wantRejected(t, cfg, c.file)
			_ = wantRejected(t, cfg, c.file) // the first attempt must not have changed anything
		})
	}
}

// A node must refuse to start if raft.db is missing or empty, although node.json or a snapshot shows
// that it had data.
func TestCorrupt_EmptyLogBesideSnapshotRejected(t *testing.T) {
	fresh := func(t *testing.T) []byte {
		name := filepath.Join(t.TempDir(), "raft.db")
		if err := harness.Must(disk.OpenLogFile(name)).Close(); err != nil {
			t.Fatal(err)
		}
		return harness.Must(os.ReadFile(name))
	}
	for want, content := range map[string]func(*testing.T) []byte{
		"it is empty":                func(*testing.T) []byte { return nil },
		"it does not name its owner": fresh,
	} {
		for _, joined := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, cluster known: %v", want, joined), func(t *testing.T) {
				cfg, _ := writtenDir(t, nil)
				corruptFile(t, filepath.Join(cfg.DataDir, "raft.db"), func([]byte) []byte { return content(t) })
				if !joined {
					forgetCluster(t, cfg)
				}
				if err := wantRejected(t, cfg, "raft.db"); !strings.Contains(err.Error(), want) {
					t.Errorf("it does not say %q: %v", want, err)
				}
			})
		}
	}
}

// forgetCluster removes the cluster's ID from node.json.
func forgetCluster(t *testing.T, cfg Config) {
	t.Helper()
	corruptFile(t, filepath.Join(cfg.DataDir, "node.json"), func(text []byte) []byte {
		var fields map[string]any
		harness.Must(0, json.Unmarshal(text, &fields))
		delete(fields, "cluster_id")
		delete(fields, "checksum")
		return harness.Must(json.Marshal(fields))
	})
}

// An empty log is valid after a received snapshot, unless the term is older
// than the snapshot's.
func TestCorrupt_TermBehindSnapshotRejected(t *testing.T) {
	for ahead, fine := range []bool{false, true, true} {
		cfg, want := writtenDir(t, nil)
		newest, _ := newestSnapshot(cfg)
		term := newest.Term - 1 + uint64(ahead)
		b := harness.Must(disk.OpenLogFile(filepath.Join(cfg.DataDir, "raft.db")))
		err := errors.Join(b.DeleteRange(1, harness.Must(b.LastIndex())), b.SetUint64([]byte("CurrentTerm"), term), b.Close())
		if err != nil {
			t.Fatal(err)
		}
		if !fine {
			_ = wantRejected(t, cfg, "raft.db")
			continue
		}
		n := open(t, cfg)
		if rev := n.Store().Revision(); rev == 0 || rev > want.Revision {
			t.Errorf("got revision %d, want one above 0 and not above the last write", rev)
		}
		closed(t, n)
	}
}

// dirWithoutSnapshot returns a data directory with a few writes and no snapshot, so that the
// configuration is only in the log.
func dirWithoutSnapshot(t *testing.T) (cfg Config, path string, sound []byte, want state) {
	t.Helper()
	cfg = testConfig(fastDir(t))
	n := open(t, cfg)
	for i := range 3 {
		propose(t, n, write(i))
	}
	want = stateOf(t, n)
	closed(t, n)
	path = filepath.Join(cfg.DataDir, "raft.db")
	return cfg, path, harness.Must(os.ReadFile(path)), want
}

// With a corrupt configuration, the node would wait forever for a leader.
func TestCorrupt_ConfigurationRejected(t *testing.T) {
	cfg, path, sound, _ := dirWithoutSnapshot(t)
	data := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1"}}})
	if !bytes.Contains(sound, data) {
		t.Fatal("the configuration is not in the file as it was encoded")
	}
	for i := range data {
		// Unused pages of bbolt may contain the entry, too; flip the byte
		// everywhere.
		corruptFile(t, path, func([]byte) []byte { return bytes.ReplaceAll(sound, data, flipped(data, i)) })
		_ = wantRejected(t, cfg, "raft.db")
	}
}

func flipped(b []byte, at int) []byte {
	b = bytes.Clone(b)
	b[at] ^= 1
	return b
}

func TestCorrupt_NotAMemberRejected(t *testing.T) {
	for name, data := range map[string]raft.Configuration{
		"another": {Servers: []raft.Server{{ID: "n3", Address: "n1"}}},
		"nobody":  {},
	} {
		t.Run(name, func(t *testing.T) {
			cfg, path, _, _ := dirWithoutSnapshot(t)
			b := harness.Must(disk.OpenLogFile(path))
			last := harness.Must(b.LastIndex())
			e := &raft.Log{Index: last + 1, Term: 9, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(data)}
			err := errors.Join(b.StoreLogs(disk.WithChecksums([]*raft.Log{e})), b.SetUint64([]byte("CurrentTerm"), 9), b.Close())
			if err != nil {
				t.Fatal(err)
			}
			_ = wantRejected(t, cfg, "raft.db")
		})
	}
}

// A node that was downgraded too late cannot read its log. The error must blame the version, and not
// call the data corrupt.
func TestOpen_SaysThatALaterVersionWroteTheLog(t *testing.T) {
	cfg, path, _, _ := dirWithoutSnapshot(t)
	b := harness.Must(disk.OpenLogFile(path))
	later := write(9)
	later.FeatureLevel = store.FeatureLevel + 1
	entry := store.Entry{Commands: []store.Command{later}}
	data := entry.Append(nil)
	e := &raft.Log{Index: harness.Must(b.LastIndex()) + 1, Term: 9, Type: raft.LogCommand, Data: data, Extensions: disk.ChecksumOf(raft.LogCommand, data)}
	if err := errors.Join(b.StoreLogs(disk.WithChecksums([]*raft.Log{e})), b.SetUint64([]byte("CurrentTerm"), 9), b.Close()); err != nil {
		t.Fatal(err)
	}
	_, err := Open(t.Context(), cfg)
	if err == nil || strings.Contains(err.Error(), "corrupt") || !strings.HasSuffix(err.Error(), "later version of pemba; start the node with that version") {
		t.Error(err)
	}
}

// The process may end between the two writes that create a cluster.
func TestOpen_CompletesAnInterruptedBootstrap(t *testing.T) {
	cfg := testConfig(fastDir(t))
	cfg.FreeDisk = func() (int64, int64, error) { return 0, 0, errors.New("no disk") }
	if _, err := Open(t.Context(), cfg); err == nil {
		t.Fatal("founded")
	}
	path := filepath.Join(cfg.DataDir, "raft.db")
	b := harness.Must(disk.OpenLogFile(path))
	err := errors.Join(b.DeleteRange(1, harness.Must(b.LastIndex())), b.SetUint64([]byte("CurrentTerm"), 1), b.Close())
	if err != nil {
		t.Fatal(err)
	}
	cfg.FreeDisk = emptyDisk
	propose(t, open(t, cfg), write(1))
}

// Both meta pages must be valid. A corrupt page may be the newer one, and the last write would then be lost.
func TestCorrupt_MetaPageRejected(t *testing.T) {
	cfg, path, sound, _ := dirWithoutSnapshot(t)
	size := os.Getpagesize()
	for page := range 2 {
		for name, from := range map[string]int{"torn": 32, "zero": 0} {
			corruptFile(t, path, func([]byte) []byte {
				b := bytes.Clone(sound)
				clear(b[page*size+from : (page+1)*size])
				return b
			})
			t.Logf("meta %d: %s", page, name)
			_ = wantRejected(t, cfg, "raft.db")
		}
	}
}

// If any byte of the log is corrupt, the node either refuses to start or has lost nothing. It neither crashes
// nor hangs.
func TestCorrupt_AnyByteOfTheLog(t *testing.T) {
	t.Run("long", func(t *testing.T) {
		cfg, want := writtenDir(t, nil)
		path := filepath.Join(cfg.DataDir, "raft.db")
		anyByte(t, cfg, path, harness.Must(os.ReadFile(path)), want, 60)
	})
	t.Run("young", func(t *testing.T) {
		cfg, path, sound, want := dirWithoutSnapshot(t)
		anyByte(t, cfg, path, sound, want, 300)
	})
}

func anyByte(t *testing.T, cfg Config, path string, sound []byte, want state, times int) {
	rng := rand.New(rand.NewPCG(3, 4))
	var inUse []int // zero bytes are mostly padding
	for i, c := range sound {
		if c != 0 || rng.IntN(20) == 0 {
			inUse = append(inUse, i)
		}
	}
	if harness.UnderRace || testing.Short() {
		times /= 4
	}
	opened := 0
	for range times {
		at, bit := inUse[rng.IntN(len(inUse))], byte(1)<<rng.IntN(8)
		corruptFile(t, path, func([]byte) []byte {
			b := bytes.Clone(sound)
			b[at] ^= bit
			return b
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		n, err := Open(ctx, cfg)
		cancel()
		if err != nil {
			if !strings.Contains(err.Error(), path) {
				t.Errorf("byte %d, bit %d: %v", at, bit, err)
			}
			continue
		}
		opened++
		if got := stateOf(t, n); got != want {
			t.Errorf("byte %d, bit %d: state %v, want %v", at, bit, got, want)
		}
		closed(t, n)
	}
	t.Logf("%d of %d started: the byte was not in use", opened, times)
}

// A log whose bucket name is corrupt must be rejected. raft-boltdb would create the missing bucket, and the
// log would appear empty.
func TestCheckBolt_RenamedBucketRejected(t *testing.T) {
	cfg, path, sound, _ := dirWithoutSnapshot(t)
	for old, renamed := range map[string]string{"logs": "logr", "conf": "cone"} {
		corruptFile(t, path, func([]byte) []byte { return bytes.ReplaceAll(sound, []byte(old), []byte(renamed)) })
		if err := wantRejected(t, cfg, "raft.db"); !strings.Contains(err.Error(), "buckets") {
			t.Errorf("%s: %v", renamed, err)
		}
	}
}
