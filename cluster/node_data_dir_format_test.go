package cluster

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

// describeFiles returns the mode, the time of the last change and the content of everything in dir.
func describeFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		var content []byte
		if !e.IsDir() {
			content, err = os.ReadFile(path)
		}
		files[path] = fmt.Sprintf("%v %v %x", info.Mode(), info.ModTime(), sha256.Sum256(content))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestDataDir_OfAnotherFormatIsRejectedUntouched(t *testing.T) {
	oldest, newest := disk.Formats.At(1), disk.Formats.At(store.FeatureLevel)
	for format, want := range map[int]error{oldest - 1: store.ErrOlderVersion, newest + 1: store.ErrNewerVersion} {
		cfg := testConfig(fastDir(t))
		n := open(t, cfg)
		propose(t, n, write(1))
		closed(t, n)
		name := filepath.Join(cfg.DataDir, "node.json")
		field := func(format int) []byte { return fmt.Appendf(nil, `"format": %d`, format) }
		text := bytes.Replace(harness.Must(os.ReadFile(name)), field(newest), field(format), 1)
		// A copy of a directory may lack LOCK, and an interrupted restore leaves its staging directory.
		err := errors.Join(os.WriteFile(name, text, 0o600), os.Remove(filepath.Join(cfg.DataDir, "LOCK")),
			os.Mkdir(filepath.Join(cfg.DataDir, "restore.tmp"), 0o700))
		if err != nil {
			t.Fatal(err)
		}
		before := describeFiles(t, cfg.DataDir)

		_, openErr := Open(t.Context(), cfg)
		_, recoverErr := Recover(cfg)
		for call, err := range map[string]error{"Open": openErr, "Recover": recoverErr, "removeInterrupted": disk.RemoveInterrupted(cfg.DataDir)} {
			if !errors.Is(err, want) {
				t.Errorf("format %d: %s returned %v, want %v", format, call, err, want)
			}
		}
		if _, err := Restore(cfg, nil); !errors.Is(err, ErrNotEmpty) {
			t.Errorf("format %d: Restore returned %v, want %v", format, err, ErrNotEmpty)
		}
		if errors.Is(want, store.ErrOlderVersion) && !strings.Contains(fmt.Sprint(openErr), "pemba tuple export") {
			t.Errorf("the error does not say how to move the data: %v", openErr)
		}
		if diff := cmp.Diff(before, describeFiles(t, cfg.DataDir)); diff != "" {
			t.Errorf("format %d: the directory has changed (-before +after):\n%s", format, diff)
		}
	}
}

// An operator who edits the format in node.json must get the same advice, and not a panic.
func TestOpen_RejectsALogOfAnEarlierFormat(t *testing.T) {
	cfg, path, _, _ := dirWithoutSnapshot(t)
	b := harness.Must(disk.OpenLogFile(path))
	entry := store.Entry{Commands: []store.Command{write(9)}}
	data := entry.Append(nil)
	// The first byte of an entry is its format version.
	data[0]--
	e := &raft.Log{Index: harness.Must(b.LastIndex()) + 1, Term: 9, Type: raft.LogCommand, Data: data, Extensions: disk.ChecksumOf(raft.LogCommand, data)}
	if err := errors.Join(b.StoreLogs(disk.WithChecksums([]*raft.Log{e})), b.SetUint64([]byte("CurrentTerm"), 9), b.Close()); err != nil {
		t.Fatal(err)
	}
	_, openErr := Open(t.Context(), cfg)
	_, recoverErr := Recover(cfg)
	for call, err := range map[string]error{"Open": openErr, "Recover": recoverErr} {
		if !errors.Is(err, store.ErrOlderVersion) || strings.Contains(err.Error(), "corrupt") {
			t.Errorf("%s returned %v, want an error that blames the version", call, err)
		}
	}
}

// The test replaces disk.Formats, so it must not run in parallel with others.
func TestDataDir_FormatFollowsTheFeatureLevel(t *testing.T) {
	released := disk.Formats
	defer func() { disk.Formats = released }()
	oldFormat := released.At(store.FeatureLevel)
	disk.Formats = maps.Clone(released)
	disk.Formats[newLevel] = oldFormat + 1
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		first, second := l.config("n1"), l.config("n2", "n1")
		l.start(t, first)
		l.awaitReady(t, "n1")
		harness.Must(l.nodes["n1"].HoldLevel(t.Context(), operatorAnn, true))
		l.kill("n1")
		for _, cfg := range []Config{first, second} {
			setVersion(&cfg, newLevel)
			l.start(t, cfg)
			l.awaitReady(t, cfg.NodeID)
		}
		wantFormat := func(want int) {
			t.Helper()
			for id, n := range l.nodes {
				harness.NoError(t, n.Wait(t.Context(), propose(t, n.Node, write(1)).Revision))
				synctest.Wait()
				if got := n.disk.Identity.Get().Format; got != want {
					t.Errorf("%s: got format %d, want %d", id, got, want)
				}
			}
		}
		wantFormat(oldFormat)
		harness.Must(l.nodes["n1"].HoldLevel(t.Context(), operatorAnn, false))
		eventually(t, "the level rises", func() bool { return l.nodes["n1"].FeatureLevel() > store.FeatureLevel })
		wantFormat(oldFormat + 1)
		l.end(t)
	})
}
