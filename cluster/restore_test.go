package cluster

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

// someState returns the snapshot of a cluster with ten tuples and a member's record, and the
// cluster's ID.
func someState(t *testing.T) (file []byte, cluster string) {
	t.Helper()
	n := open(t, testConfig(t.TempDir()))
	for i := range 10 {
		propose(t, n, write(i))
	}
	if err := n.membership.setMember("n1", &record{Disk: "d", Addr: "a"}); err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if _, err := n.Store().Capture().WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	cluster, _ = n.Store().Cluster()
	closed(t, n)
	return b.Bytes(), cluster
}

// loading returns a function for Restore that also writes a tuple.
func loading(file []byte) func(*store.Store, string) ([]store.Command, error) {
	return func(s *store.Store, _ string) ([]store.Command, error) {
		return []store.Command{write(10)}, s.Restore(bytes.NewReader(file))
	}
}

func TestRestore_CreatesANewClusterWithTheState(t *testing.T) {
	file, old := someState(t)
	dir := filepath.Join(t.TempDir(), "new", "data")
	r, err := Restore(testConfig(dir), loading(file))
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second start finds a log
		n := open(t, testConfig(dir))
		if id, incarnation := n.Store().Cluster(); id != r.ClusterID || id == old || id == "" || incarnation != 1 {
			t.Errorf("cluster %s, incarnation %d; restored %+v from %s", id, incarnation, r, old)
		}
		for i := range 11 {
			if !has(t, n, i) {
				t.Errorf("tuple %d is missing", i)
			}
		}
		if n.systemRecord(memberKey+"n1") != nil {
			t.Error("it has the members of the old cluster")
		}
		propose(t, n, write(11))
		closed(t, n)
	}
	if _, err := Restore(testConfig(dir), loading(file)); !errors.Is(err, ErrNotEmpty) {
		t.Error("restore again:", err)
	}
}

func TestRestore_LeavesNothingAfterAnError(t *testing.T) {
	file, _ := someState(t)
	corrupt := slices.Clone(file)
	corrupt[len(corrupt)/2] ^= 1
	parent := t.TempDir()
	wrong := write(1)
	wrong.Tenant = "none"
	for name, load := range map[string]func(*store.Store, string) ([]store.Command, error){
		"damaged":   loading(corrupt),
		"truncated": loading(file[:len(file)-1]),
		"empty":     func(*store.Store, string) ([]store.Command, error) { return nil, nil },
		"wrong command": func(s *store.Store, _ string) ([]store.Command, error) {
			return []store.Command{wrong}, s.Restore(bytes.NewReader(file))
		},
		"used since": func(s *store.Store, _ string) ([]store.Command, error) {
			dir := filepath.Join(parent, "used since")
			return nil, errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "mine"), nil, 0o600), s.Restore(bytes.NewReader(file)))
		},
	} {
		dir := filepath.Join(parent, name)
		if _, err := Restore(testConfig(dir), load); err == nil {
			t.Errorf("%s: no error", name)
		}
		var left []string
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			left = append(left, e.Name())
		}
		if name == "used since" {
			left = slices.DeleteFunc(left, func(s string) bool { return s == "mine" || s == "LOCK" })
		} else if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: the directory exists", name)
		}
		if len(left) > 0 {
			t.Errorf("%s: %v is left", name, left)
		}
	}
}

func TestRestore_RejectsDirectoriesInUse(t *testing.T) {
	file, _ := someState(t)
	running := open(t, testConfig(t.TempDir()))
	defer closed(t, running)
	foreign := t.TempDir()
	harness.WriteFile(t, filepath.Join(foreign, "letter.txt"), "x")
	for _, dir := range []string{running.cfg.DataDir, foreign} {
		load := func(*store.Store, string) ([]store.Command, error) {
			t.Errorf("%s: the archive was read", dir)
			return nil, io.EOF
		}
		if _, err := Restore(testConfig(dir), load); !errors.Is(err, ErrNotEmpty) {
			t.Errorf("%s: %v, want ErrNotEmpty", dir, err)
		}
	}
	mounted := t.TempDir()
	if err := os.Mkdir(filepath.Join(mounted, "lost+found"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Restore(testConfig(mounted), loading(file)); err != nil {
		t.Error("an empty disk:", err)
	}
}

// A crash can leave any of these states. No node starts from an incomplete restore, and the restore can be
// retried. The restoring node first waits for the other nodes, and writes files of its own during that time.
func TestRestore_ReplacesTheFilesOfANodeThatHasWaited(t *testing.T) {
	file, _ := someState(t)
	cfg := harness.Must(testConfig(t.TempDir()).withDefaults())
	d := unstarted(cfg).disk
	if err := errors.Join(d.Probe(), d.SaveWatermark(d.SavedWatermark()), d.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := Restore(cfg, loading(file)); err != nil {
		t.Errorf("got the error %q, want none", err)
	}
}

func TestRestore_CanBeRetriedAfterACrash(t *testing.T) {
	file, _ := someState(t)
	stateFiles := []string{"snapshots", "raft.db", "node.json"}
	for moved := range stateFiles {
		dir := t.TempDir()
		if _, err := Restore(testConfig(dir), loading(file)); err != nil {
			t.Fatal(err)
		}

		staging := filepath.Join(dir, "restore.tmp")
		if err := os.Mkdir(staging, 0o700); err != nil {
			t.Fatal(err)
		}
		for _, name := range stateFiles[moved:] {
			if err := os.Rename(filepath.Join(dir, name), filepath.Join(staging, name)); err != nil {
				t.Fatal(err)
			}
		}

		var corrupt *CorruptError
		if _, err := Start(testConfig(dir)); !errors.As(err, &corrupt) {
			t.Errorf("start with %d files moved: %v", moved, err)
		}
		if moved == 1 {
			// A node with Config.Restores must ask for the restore again.
			cfg := testConfig(dir)
			cfg.Restores = true
			if _, err := Start(cfg); !errors.Is(err, ErrRestoreDue) {
				t.Errorf("start to restore with %d files moved: %v, want ErrRestoreDue", moved, err)
			}
		}

		r, err := Restore(testConfig(dir), loading(file))
		if err != nil {
			t.Fatalf("with %d files moved: %v", moved, err)
		}
		n := open(t, testConfig(dir))
		if id, _ := n.Store().Cluster(); id != r.ClusterID || !has(t, n, 10) {
			t.Errorf("with %d files moved, it is cluster %s", moved, id)
		}
		closed(t, n)

		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, e := range entries {
			// The node writes this file only if it runs for long enough.
			if e.Name() != "probe" {
				names = append(names, e.Name())
			}
		}
		if diff := cmp.Diff([]string{"LOCK", "audit", "node.json", "raft.db", "snapshots", "time"}, names); diff != "" {
			t.Error(diff)
		}
	}
}

// If CheckBootstrap fails on one initial member, no node bootstraps, whether or not that member is the
// proposer.
func TestCheckBootstrap_ErrorOnOneNodeStopsTheBootstrap(t *testing.T) {
	for _, rejecting := range []string{"n1", "n3"} {
		labTest(t, func(t *testing.T, l *lab) {
			ids := []string{"n1", "n2", "n3"}
			cfgs := map[string]Config{}
			for _, id := range ids {
				cfg := l.config(id, ids...)
				cfg.BootstrapExpect = 3
				cfgs[id] = cfg
				if id == rejecting {
					cfg.CheckBootstrap = func(context.Context) error { return errors.New("there are archives") }
				}
				l.start(t, cfg)
			}
			<-time.After(time.Minute)
			for _, id := range ids {
				if l.nodes[id].hasLog() {
					t.Errorf("%s has a log", id)
				}
			}
			if err := l.nodes[rejecting].JoinError(); err == nil || !strings.Contains(err.Error(), "there are archives") {
				t.Error(err)
			}
			l.kill(rejecting)
			l.start(t, cfgs[rejecting])
			l.awaitReady(t, ids...)
		})
	}
}

func TestRestores_IsDueOnlyIfAllNodesRespondAndHaveNoCluster(t *testing.T) {
	isDue := func(t *testing.T, n *Node) bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		return errors.Is(n.AwaitReady(ctx), ErrRestoreDue)
	}
	start := func(t *testing.T, l *lab, id string, expect int, join ...string) *Node {
		cfg := l.config(id, join...)
		cfg.BootstrapExpect, cfg.Restores = expect, id == "n2"
		return l.start(t, cfg)
	}
	labTest(t, func(t *testing.T, l *lab) {
		start(t, l, "n1", 0, "n1", "n2", "n3")
		n := start(t, l, "n2", 0, "n1", "n2", "n3")
		if isDue(t, n) {
			t.Error("due although n3 does not answer")
		}
		start(t, l, "n3", 0, "n1", "n2", "n3")
		if !isDue(t, n) {
			t.Error("not due:", n.JoinError())
		}
	})
	labTest(t, func(t *testing.T, l *lab) {
		if isDue(t, start(t, l, "n2", 3, "n2")) {
			t.Error("due with one of three nodes")
		}
	})
	labTest(t, func(t *testing.T, l *lab) {
		start(t, l, "n1", 0)
		l.awaitReady(t, "n1")
		if n := start(t, l, "n2", 2, "n1", "n2"); isDue(t, n) || !n.Ready() {
			t.Error("it does not join the existing cluster")
		}
	})
}
