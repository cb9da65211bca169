//go:build unix

package cluster

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// wantOwner checks that everything in dir belongs to a user.
func wantOwner(t *testing.T, dir string, user uint32) {
	t.Helper()
	err := filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		if owner := info.Sys().(*syscall.Stat_t).Uid; owner != user {
			t.Errorf("%s belongs to user %d, not %d", name, owner, user)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// When root restores or recovers a data directory, the files must get the directory's owner.
// Otherwise a node that runs as that user could not start.
func TestRestoreAndRecover_AsRootLeaveFilesToTheOwnerOfTheDirectory(t *testing.T) {
	const user = 12345
	file, _ := someState(t)
	parent := t.TempDir()
	existing := filepath.Join(parent, "existing")
	if err := os.Mkdir(existing, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{parent, existing} {
		if err := os.Chown(dir, user, user); err != nil {
			t.Skip("only root can give files to other users, and not in every container:", err)
		}
	}
	for _, dir := range []string{existing, filepath.Join(parent, "new")} {
		if _, err := Restore(testConfig(dir), loading(file)); err != nil {
			t.Fatal(err)
		}
		wantOwner(t, dir, user)
		if _, err := Recover(testConfig(dir)); err != nil {
			t.Fatal(err)
		}
		wantOwner(t, dir, user)
	}
}
