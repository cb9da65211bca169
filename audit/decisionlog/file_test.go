package decisionlog

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestRotatingFile_KeepsTheModeThatTheOperatorChose(t *testing.T) {
	name := filepath.Join(t.TempDir(), "decisions")
	r := &rotatingFile{name: name, limit: 6}
	defer r.close()
	for _, step := range []struct {
		name    string
		prepare func() error
		want    fs.FileMode
	}{
		{"an existing file", func() error { return errors.Join(os.WriteFile(name, nil, 0o600), os.Chmod(name, 0o640)) }, 0o640},
		{"a rotation", func() error { return nil }, 0o640},
		{"a new mode, and a rotation", func() error { return os.Chmod(name, 0o644) }, 0o644},
		{"another program renames the file", func() error { return errors.Join(os.Chmod(name, 0o660), os.Rename(name, name+".old")) }, 0o660},
		{"another program replaces the file", func() error { return errors.Join(os.Remove(name), os.WriteFile(name, nil, 0o600)) }, 0o600},
		{"a crash during a rotation", func() error {
			r.close()
			r.previous = nil
			return errors.Join(os.Chmod(name, 0o640), os.Rename(name, name+".1"))
		}, 0o640},
	} {
		if err := step.prepare(); err != nil {
			t.Fatal(err)
		}
		if _, err := r.Write([]byte("line\n")); err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode() != step.want {
			t.Errorf("%s: got the mode %s, want %s", step.name, info.Mode(), step.want)
		}
	}
}
