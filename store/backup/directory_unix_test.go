//go:build unix

package backup

import (
	"io"
	"os"
	"testing"
)

func TestDirectory_PassesTheModeOnToTheNextArchive(t *testing.T) {
	d := directory(t.TempDir())
	create := func(name string, want, next os.FileMode) {
		t.Helper()
		if err := d.Create(t.Context(), name, func(io.Writer) error { return nil }); err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(d.Path(name))
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode() != want {
			t.Errorf("%s has the mode %s, want %s", name, info.Mode(), want)
		}
		if err := os.Chmod(d.Path(name), next); err != nil {
			t.Fatal(err)
		}
	}
	create("notes.txt", 0o600, 0o644)
	create("pemba-c-1.backup", 0o600, 0o640)
	create("pemba-c-2.backup", 0o640, 0o600)
	create("pemba-c-3.backup", 0o600, 0o644)
	// Only root can give a file to another user.
	if os.Chown(d.Path("pemba-c-3.backup"), os.Geteuid()+1, -1) == nil {
		create("pemba-c-4.backup", 0o600, 0o600)
	}
}
