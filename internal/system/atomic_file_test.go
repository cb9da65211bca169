package system

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestWriteFileAtomic_ReplacesTheFile(t *testing.T) {
	name, at := filepath.Join(t.TempDir(), "file"), time.Unix(1e9, 0)
	for _, text := range []string{"the first text", "second"} {
		if err := WriteFileAtomic(name, name, []byte(text), at); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(name); string(got) != text {
			t.Errorf("got %q, %v, want %q", got, err, text)
		}
	}
	if info, err := os.Stat(name); err != nil || !info.ModTime().Equal(at) || info.Mode().Perm() != 0o600 {
		t.Errorf("%+v, %v", info, err)
	}
}

func TestWriteFileAtomic_RemovesTheTemporaryFileAfterAnError(t *testing.T) {
	directory := t.TempDir()
	if err := WriteFileAtomic(directory, directory, []byte("text"), time.Time{}); err == nil {
		t.Error("a directory was replaced")
	}
	if _, err := os.Stat(directory + ".tmp"); err == nil {
		t.Error("the temporary file still exists")
	}
}
