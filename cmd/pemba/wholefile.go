package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/pemba-authz/pemba/internal/system"
)

// wholeFile is a file that a flag names and a command writes. A regular file is replaced atomically when
// it is complete: it is written under another name and then renamed. Links, pipes and devices are not
// replaced but written, from the beginning.
type wholeFile struct {
	*os.File
	out   io.Writer // to File; nil = nothing was written yet
	name  string
	moved bool // Commit renames File to name
}

// newWholeFile begins a file. The caller commits or discards it. One that replaces another
// has its mode; a new one is for its owner only.
func newWholeFile(name string) (*wholeFile, error) {
	f := &wholeFile{name: name}
	old, err := os.Lstat(name)
	if err == nil && !old.Mode().IsRegular() {
		// Do not resolve links here: the kernel refuses links and pipes that other users have put into
		// /tmp, but only if it follows them itself.
		f.File, err = os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		return f, f.wrong(err)
	}
	f.moved = true
	if f.File, err = os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*"); err == nil && old != nil {
		_ = f.Chmod(old.Mode().Perm()) // some file systems have no modes
	}
	return f, f.wrong(err)
}

// Write escapes what goes to a terminal, such as /dev/stdout.
func (f *wholeFile) Write(p []byte) (int, error) {
	if f.out == nil {
		f.out = escaping(f.File)
	}
	return f.out.Write(p)
}

// WriteString is like Write.
func (f *wholeFile) WriteString(s string) (int, error) { return f.Write([]byte(s)) }

// Commit closes the file. It flushes a regular file to disk and renames it.
func (f *wholeFile) Commit() (err error) {
	if f.moved {
		err = f.Sync()
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	if err == nil && f.moved {
		err = os.Rename(f.File.Name(), f.name)
	}
	return f.wrong(err)
}

// Discard removes what was written to a regular file, unless it was committed.
func (f *wholeFile) Discard() {
	f.Close()
	if f.moved {
		os.Remove(f.File.Name())
	}
}

func (f *wholeFile) wrong(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("write %s: %w", f.name, system.RootCause(err))
}

// replaceFile writes text to a wholeFile.
func replaceFile(name, text string) error {
	f, err := newWholeFile(name)
	if err != nil {
		return err
	}
	defer f.Discard()
	if _, err := f.WriteString(text); err != nil {
		return f.wrong(err)
	}
	return f.Commit()
}

// createSecret creates a file that only its owner may read. It must not exist yet.
func createSecret(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, os.ErrExist) {
		return nil, fmt.Errorf("%s exists and is not overwritten; use another file", name)
	}
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", name, system.RootCause(err))
	}
	return f, nil
}
