package system

import (
	"fmt"
	"os"
	"path/filepath"
)

// An OutputFile is a file that the user has named as the destination of a command.
//
// A regular file is written under a temporary name and renamed by Commit, so nobody sees it half
// written. A symbolic link, a pipe or a device cannot be replaced in this way. It is truncated and
// written directly.
type OutputFile struct {
	*os.File

	// IsTemporary is true if File has a temporary name, which Commit changes to the final name.
	IsTemporary bool

	name string
}

// CreateOutputFile opens an OutputFile. The caller must call Commit or Discard. A file that replaces
// another keeps the mode and the group of the old file. A new file can be read only by its owner.
func CreateOutputFile(name string) (*OutputFile, error) {
	f := &OutputFile{name: name}
	old, err := os.Lstat(name)
	if err == nil && !old.Mode().IsRegular() {
		// Let the kernel follow symbolic links, instead of resolving them here. Only then does it protect
		// against links and pipes that other users have planted in /tmp.
		f.File, err = os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	} else {
		f.IsTemporary = true
		f.File, err = os.CreateTemp(filepath.Dir(name), filepath.Base(name)+".*")
	}
	if err != nil {
		return nil, f.WrapError(err)
	}
	if f.IsTemporary && old != nil {
		CopyPermissions(f.File, old)
	}
	return f, nil
}

// Commit closes the file. It flushes a temporary file to disk and gives it the final name.
func (f *OutputFile) Commit() error {
	if f.IsTemporary {
		return f.WrapError(CommitFile(f.File, f.name))
	}
	return f.WrapError(f.Close())
}

// Discard closes the file and removes it if it is temporary. After Commit it has no effect, so it
// can be deferred.
func (f *OutputFile) Discard() {
	_ = f.Close()
	if f.IsTemporary {
		_ = os.Remove(f.Name())
	}
}

// WrapError adds the file's final name to a write error. It returns nil if err is nil.
func (f *OutputFile) WrapError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("write %s: %w", f.name, RootCause(err))
}

// ReplaceFile creates or replaces the named file in the way that OutputFile describes.
func ReplaceFile(name string, data []byte) error {
	f, err := CreateOutputFile(name)
	if err != nil {
		return err
	}
	defer f.Discard()
	if _, err := f.Write(data); err != nil {
		return f.WrapError(err)
	}
	return f.Commit()
}
