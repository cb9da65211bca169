package server

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/store/backup"
	"github.com/pemba-authz/pemba/test/testcluster"
)

// A backupCluster is a cluster with scheduled backups. It has the voters n1 and n2 and the nonvoter n3.
type backupCluster struct {
	t     *testing.T
	lab   *testcluster.Lab
	nodes map[string]*cluster.Node
	// ends holds the function that stops each node.
	ends map[string]func()
}

func inBackedUpCluster(t *testing.T, c BackupConfig, f func(t *testing.T, w *backupCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &backupCluster{t, testcluster.New(), map[string]*cluster.Node{}, map[string]func(){}}
		defer func() { <-time.After(time.Minute) }() // let background work of closed connections finish
		defer func() {
			for _, end := range w.ends {
				end()
			}
		}()
		w.start(c, cluster.Config{NodeID: "n1", Join: []string{"n1", "n2"}, BootstrapExpect: 2})
		w.start(c, cluster.Config{NodeID: "n2", Join: []string{"n1", "n2"}, BootstrapExpect: 2})
		w.eventually("there is a cluster", func() bool { return w.nodes["n1"].Ready() && w.nodes["n2"].Ready() })
		w.start(c, cluster.Config{NodeID: "n3", Join: []string{"n1", "n2"}, Nonvoter: true})
		w.eventually("the nonvoter is ready", w.nodes["n3"].Ready)
		f(t, w)
	})
}

func (w *backupCluster) start(b BackupConfig, c cluster.Config) {
	w.t.Helper()
	c.Logger = slog.New(slog.DiscardHandler)
	node, err := w.lab.Start(c)
	if err != nil {
		w.t.Fatal(err)
	}
	checker, err := check.New(check.Options{MaxCost: -1})
	if err != nil {
		w.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var jobs sync.WaitGroup
	jobs.Go(func() {
		if node.AwaitReady(ctx) == nil {
			(&backups{config: b, node: node, service: authz.New(node, checker, authz.Options{}), log: c.Logger, pace: backupPace}).run(ctx)
		}
	})
	w.nodes[c.NodeID] = node
	w.ends[c.NodeID] = func() {
		delete(w.ends, c.NodeID)
		cancel()
		jobs.Wait()
		if err := node.Close(); err != nil {
			w.t.Errorf("close %s: %v", c.NodeID, err)
		}
		checker.Close()
		w.lab.Remove(c.NodeID)
	}
}

// eventually advances the time until ok returns true.
func (w *backupCluster) eventually(what string, ok func() bool) {
	w.t.Helper()
	for range 1200 {
		if ok() {
			return
		}
		<-time.After(time.Second)
	}
	w.t.Fatalf("not within 20 minutes: %s", what)
}

func (w *backupCluster) state(id string) backup.State {
	return backup.ParseState(w.nodes[id].BackupRecord())
}

// archives lists the names in a directory.
func archives(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func TestBackups_RunOnOneNode(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates minutes of a cluster")
	}
	dir := t.TempDir()
	foreign := filepath.Join(dir, "pemba-another-19700101T000000Z-00000000000000000001.backup")
	if err := os.WriteFile(foreign, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	inBackedUpCluster(t, BackupConfig{To: dir, Interval: 2 * time.Minute, RetentionCount: 2}, func(t *testing.T, w *backupCluster) {
		for n := 1; n <= 3; n++ {
			due := time.Now().Truncate(2 * time.Minute)
			for id := range w.nodes {
				w.eventually(id+" knows the result", func() bool { s := w.state(id); return s.Outcome == backup.Succeeded && !s.Due.Before(due) })
			}
			s := w.state("n1")
			if len(archives(t, dir)) != min(n, 2)+1 {
				t.Errorf("after backup %d by %s: %v", n, s.Node, archives(t, dir))
			}
			a, err := backup.Open(t.Context(), s.Archive, backup.Options{})
			if err != nil {
				t.Fatal(err)
			}
			if err := a.Restore(t.Context(), store.New(store.Options{})); err != nil {
				t.Error(err)
			}
			<-time.After(time.Until(due.Add(2 * time.Minute)))
		}
		if s := w.state("n2"); s.Node != "n3" {
			t.Errorf("%s makes the backups, not the nonvoter", s.Node)
		}
	})
	if _, err := os.Stat(foreign); err != nil {
		t.Error("an archive of another cluster is deleted:", err)
	}
}

func TestBackups_AnotherNodeTakesOver(t *testing.T) {
	dir := t.TempDir()
	inBackedUpCluster(t, BackupConfig{To: dir, Interval: 24 * time.Hour, RetentionCount: 2}, func(t *testing.T, w *backupCluster) {
		w.eventually("there is a backup", func() bool { return w.state("n1").Outcome == backup.Succeeded })
		// Change the record as if n3 were making the next backup.
		claim := backup.State{Due: w.nodes["n1"].Now(), Node: "n3", Outcome: backup.Running}
		if ok, err := w.nodes["n1"].SwapBackupRecord(t.Context(), w.nodes["n1"].BackupRecord(), claim.Encode()); !ok || err != nil {
			t.Fatal(ok, err)
		}
		w.lab.Cut("n3")
		w.eventually("another node makes it", func() bool { s := w.state("n1"); return s.Outcome == backup.Succeeded && s.Node != "n3" })
	})
}

// If a node stops during a backup and restarts with backups disabled, the other nodes must not wait for it.
func TestBackups_AnotherNodeTakesOverFromOneThatRestarts(t *testing.T) {
	c := BackupConfig{To: t.TempDir(), Interval: 24 * time.Hour, RetentionCount: 2}
	inBackedUpCluster(t, c, func(t *testing.T, w *backupCluster) {
		w.eventually("there is a backup", func() bool { return w.state("n1").Outcome == backup.Succeeded })
		w.ends["n3"]()
		claim := backup.State{Due: w.nodes["n1"].Now(), Node: "n3", Outcome: backup.Running}
		if ok, err := w.nodes["n1"].SwapBackupRecord(t.Context(), w.nodes["n1"].BackupRecord(), claim.Encode()); !ok || err != nil {
			t.Fatal(ok, err)
		}
		w.start(BackupConfig{}, cluster.Config{NodeID: "n3", Join: []string{"n1", "n2"}, Nonvoter: true})
		w.eventually("another node makes it", func() bool { s := w.state("n1"); return s.Outcome == backup.Succeeded && s.Node != "n3" })
	})
}

// A starting node must not cancel a backup that another node is making.
func TestBackups_StartingNodeLeavesAnotherNodesBackupRunning(t *testing.T) {
	inBackedUpCluster(t, BackupConfig{}, func(t *testing.T, w *backupCluster) {
		claim := backup.State{Due: w.nodes["n1"].Now(), Node: "n1", Outcome: backup.Running}
		if ok, err := w.nodes["n1"].SwapBackupRecord(t.Context(), w.nodes["n1"].BackupRecord(), claim.Encode()); !ok || err != nil {
			t.Fatal(ok, err)
		}
		w.start(BackupConfig{}, cluster.Config{NodeID: "n4", Join: []string{"n1", "n2"}, Nonvoter: true})
		w.eventually("the new node is ready", w.nodes["n4"].Ready)
		<-time.After(time.Minute)
		if s := w.state("n1"); s.Outcome != backup.Running {
			t.Errorf("the backup is %v", s.Outcome)
		}
	})
}

// A failed backup is retried by another node.
func TestBackups_FailuresAreReportedAndRetried(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates minutes of a cluster")
	}
	dir := filepath.Join(t.TempDir(), "missing")
	inBackedUpCluster(t, BackupConfig{To: dir, Interval: 24 * time.Hour, RetentionCount: 2}, func(t *testing.T, w *backupCluster) {
		w.eventually("the failure is known", func() bool { return w.state("n2").Outcome == backup.Failed })
		first := w.state("n2")
		if !strings.Contains(first.Error, dir) {
			t.Errorf("error %q", first.Error)
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		w.eventually("it is repeated", func() bool { return w.state("n2").Outcome == backup.Succeeded })
		if s := w.state("n2"); s.Node == first.Node {
			t.Errorf("%s has failed and tries again first", s.Node)
		}
	})
}

func TestBackupConfig_IsValidatedAtTheStart(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		config BackupConfig
		want   string
	}{
		{BackupConfig{To: "s3://"}, "--backup-to"},
		{BackupConfig{To: dir, Interval: time.Second}, "--backup-interval 1s"},
		{BackupConfig{To: dir, EncryptTo: []string{"me"}}, "--backup-encrypt-to"},
		{BackupConfig{EncryptTo: []string{"age1"}}, "requires --backup-to"},
		{BackupConfig{To: dir}, ""},
	} {
		all := Config{DataDir: dir, Backup: c.config}.withDefaults()
		switch err := all.validate(); {
		case c.want == "" && err != nil:
			t.Errorf("%+v: %v", c.config, err)
		case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
			t.Errorf("%+v: %v, want %s", c.config, err, c.want)
		}
	}
	if left := archives(t, dir); len(left) > 0 {
		t.Errorf("validation leaves %v", left)
	}
}

// A node must start without its backup directory, or a file server outage would keep nodes from restarting.
func TestBackups_NodeStartsWithoutTheBackupDirectory(t *testing.T) {
	c := Config{DataDir: t.TempDir(), Backup: BackupConfig{To: filepath.Join(t.TempDir(), "missing")}, Log: slog.New(slog.DiscardHandler)}
	if err := Check(c); err == nil || !strings.Contains(err.Error(), "--backup-to") {
		t.Error("the check of the configuration does not report it:", err)
	}
	s, err := Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
}
