//go:build linux

package histories

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// TestDisk_LosesPower checks that synced data survives a simulated power loss, and that writes to a
// full disk fail.
func TestDisk_LosesPower(t *testing.T) {
	requireFault(t, canMount)
	s, err := newSandbox("", syscall.CLONE_NEWNS)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()

	n := &node{sandbox: s, dir: t.TempDir()}
	if err := os.Mkdir(n.disk(), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := n.makeDisk(16 << 20); err != nil {
		t.Fatal(err)
	}

	write := func(name string, sync bool) {
		t.Helper()
		f, err := os.Create(s.path(filepath.Join(n.disk(), name)))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if _, err := f.WriteString(name); err != nil {
			t.Fatal(err)
		}
		if sync {
			if err := f.Sync(); err != nil {
				t.Fatal(err)
			}
		}
	}

	write("kept", true)
	write("lost", false)

	if err := n.breakDisk(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(s.path(filepath.Join(n.disk(), "late")), nil, 0o600); err == nil {
		t.Error("got no error from a write to a broken disk, want one")
	}

	if err := n.repairDisk(); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(s.path(filepath.Join(n.disk(), "kept"))); err != nil || string(text) != "kept" {
		t.Errorf("the synced file: got %q, %v, want %q", text, err, "kept")
	}
	if text, _ := os.ReadFile(s.path(filepath.Join(n.disk(), "lost"))); len(text) > 0 {
		t.Errorf("the file that was not synced: got %q, want nothing", text)
	}

	if err := n.fill(); err != nil {
		t.Error(err)
	}
	if err := n.removeFiller(); err != nil {
		t.Error(err)
	}

	if err := s.run("umount " + n.disk()); err != nil {
		t.Error(err)
	}
}
