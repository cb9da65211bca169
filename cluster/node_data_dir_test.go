package cluster

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// The data directory itself may be readable by every user, as systemd creates
// it. Its contents must not be.
func TestDataDir_OtherUsersCannotReadIt(t *testing.T) {
	cfg := testConfig(fastDir(t))
	n := open(t, cfg)
	propose(t, n, write(1))
	if err := n.Snapshot(); err != nil {
		t.Fatal(err)
	}
	closed(t, n)
	// Make the directories readable for everyone, as a careless copy would.
	for _, dir := range []string{cfg.DataDir, filepath.Join(cfg.DataDir, "snapshots")} {
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	open(t, cfg)
	err := filepath.WalkDir(cfg.DataDir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == cfg.DataDir {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		if info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v, want no access for group and others", path, info.Mode())
		}
		if e.IsDir() {
			return fs.SkipDir // other users cannot enter it
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
