package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/cmd/pemba/commands"
	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/store/backup"
)

// These archives have correct checksums, but "pemba restore" rejects them before it writes anything.
func TestBackupVerify_RejectsWhatRestoreRejects(t *testing.T) {
	snapshot := func(commands ...store.Command) func(io.Writer) error {
		return func(w io.Writer) error {
			s := store.New(store.Options{})
			if len(commands) > 0 {
				s.Apply(1, (&store.Entry{Commands: commands}).Append(nil))
			}
			_, err := s.Capture().WriteTo(w)
			return err
		}
	}
	good := snapshot(store.Command{Kind: store.KindInit, ClusterID: "c", Tenant: "default"})
	for _, c := range []struct {
		manifest backup.Manifest
		body     func(io.Writer) error
		want     string
	}{
		{backup.Manifest{Cluster: "c", Incarnation: 1, Revision: 1, Level: store.FeatureLevel + 1, Version: "9.0"}, good, "use the version that wrote it, 9.0"},
		{backup.Manifest{Cluster: "c", Incarnation: 1, Revision: 2}, good, "its manifest does not describe its data"},
		{backup.Manifest{Cluster: "c"}, func(w io.Writer) error { _, err := io.WriteString(w, "no snapshot"); return err }, "snapshot"},
		{backup.Manifest{}, snapshot(), "the state is empty"},
	} {
		dir := t.TempDir()
		archive, data := filepath.Join(dir, "a.backup"), filepath.Join(dir, "data")
		var file strings.Builder
		w, err := backup.NewWriter(&file, c.manifest)
		if err != nil || c.body(w) != nil || w.Close() != nil || os.WriteFile(archive, []byte(file.String()), 0o600) != nil {
			t.Fatal("cannot write the archive", err)
		}
		for _, args := range [][]string{{"restore", archive, "--data-dir", data}, {"backup", "verify", archive}} {
			root := commands.NewRoot(&cli.Env{IO: &cli.IO{Out: io.Discard, Err: os.Stderr}})
			root.SetArgs(args)
			if err := root.Execute(); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: %v, want %s", args[0], err, c.want)
			}
		}
		if _, err := os.Stat(data); !os.IsNotExist(err) {
			t.Errorf("the data directory: %v", err)
		}
	}
}
