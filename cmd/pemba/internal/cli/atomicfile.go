package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/pemba-authz/pemba/internal/system"
)

// AtomicFile is a file that a flag names and a command writes. A regular file is replaced atomically when
// it is complete: it is written under another name and then renamed. Links, pipes and devices are not
// replaced but written, from the beginning.
type AtomicFile struct {
	*os.File
	out         io.Writer // to File; nil = nothing was written yet
	name        string
	IsTemporary bool // Commit renames File to name
}

// NewAtomicFile begins a file. The caller commits or discards it. One that replaces another
// has its mode; a new one is for its owner only.
func NewAtomicFile(name string) (*AtomicFile, error) {
	f := &AtomicFile{name: name}
	old, err := os.Lstat(name)
	if err == nil && !old.Mode().IsRegular() {
		// Do not resolve links here: the kernel refuses links and pipes that other users have put into
		// /tmp, but only if it follows them itself.
		f.File, err = os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		return f, f.WrapError(err)
	}
	f.IsTemporary = true
	if f.File, err = os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*"); err == nil && old != nil {
		_ = f.Chmod(old.Mode().Perm()) // some file systems have no modes
	}
	return f, f.WrapError(err)
}

// Write escapes what goes to a terminal, such as /dev/stdout.
func (f *AtomicFile) Write(p []byte) (int, error) {
	if f.out == nil {
		f.out = EscapeIfTerminal(f.File)
	}
	return f.out.Write(p)
}

// WriteString is like Write.
func (f *AtomicFile) WriteString(s string) (int, error) { return f.Write([]byte(s)) }

// Commit closes the file. It flushes a regular file to disk and renames it.
func (f *AtomicFile) Commit() error {
	if f.IsTemporary {
		return f.WrapError(system.CommitFile(f.File, f.name))
	}
	return f.WrapError(f.Close())
}

// Discard removes what was written to a regular file, unless it was committed.
func (f *AtomicFile) Discard() {
	f.Close()
	if f.IsTemporary {
		os.Remove(f.File.Name())
	}
}

func (f *AtomicFile) WrapError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("write %s: %w", f.name, system.RootCause(err))
}

// ReplaceFile writes text to a AtomicFile.
func ReplaceFile(name, text string) error {
	f, err := NewAtomicFile(name)
	if err != nil {
		return err
	}
	defer f.Discard()
	if _, err := f.WriteString(text); err != nil {
		return f.WrapError(err)
	}
	return f.Commit()
}

// CreateSecret creates a file that only its owner may read. It must not exist yet.
func CreateSecret(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, os.ErrExist) {
		return nil, fmt.Errorf("%s exists and is not overwritten; use another file", name)
	}
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", name, system.RootCause(err))
	}
	return f, nil
}
