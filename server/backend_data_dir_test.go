package server

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckDataDir_RejectsForeignFiles(t *testing.T) {
	for _, c := range []struct {
		files string
		// want is part of the expected error, or empty if no error is expected.
		want string
	}{
		{"", ""},
		{"lost+found", ""},
		{"LOCK node.json.tmp", ""},
		{"LOCK node.json notes.txt", ""},
		{"raft.db snapshots", ""}, // the node says what is wrong
		{"notes.txt", "such as notes.txt"},
		{"LOCK src", "such as src"},
	} {
		dir := t.TempDir()
		for name := range strings.FieldsSeq(c.files) {
			if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		err := (&Config{DataDir: dir}).checkDataDir()
		if (err != nil) != (c.want != "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%q: %v, want %q", c.files, err, c.want)
		}
	}
}

func TestOpen_LeavesAForeignDirAlone(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "thesis.txt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), Config{DataDir: dir, Log: discard}); err == nil || !strings.Contains(err.Error(), "thesis.txt") {
		t.Errorf("got %v", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "LOCK")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("LOCK: %v", err)
	}
}
