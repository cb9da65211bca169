//go:build unix

package system

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestReplaceFile_KeepsTheModeAndTheGroup(t *testing.T) {
	groups, err := os.Getgroups()
	if err != nil {
		t.Fatal(err)
	}
	group := os.Getegid()
	if len(groups) > 0 {
		group = groups[len(groups)-1]
	}
	if os.Geteuid() == 0 {
		group = 4711
	}
	name := filepath.Join(t.TempDir(), "export")
	if err := ReplaceFile(name, []byte("old")); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(name, -1, group); err != nil {
		t.Skipf("cannot assign a group: %v", err)
	}
	if err := os.Chmod(name, 0o640); err != nil {
		t.Fatal(err)
	}
	if err := ReplaceFile(name, []byte("new")); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	if got := int(info.Sys().(*syscall.Stat_t).Gid); got != group || info.Mode() != 0o640 {
		t.Errorf("got group %d and mode %s, want %d and -rw-r-----", got, info.Mode(), group)
	}
}
