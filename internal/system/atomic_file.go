package system

import (
	"errors"
	"os"
	"path/filepath"
	"time"
)

// WriteFileAtomic creates or replaces the named file, and returns once it is durable. After a crash, the file
// has either the old or the new content, and name+".tmp" may exist.
//
// The predecessor argument is the path of a file to copy permissions from; see InheritPermissions. It may be
// the file that is being replaced. If there is no suitable predecessor, only the owner can read the new file.
// A zero modTime means the current time.
func WriteFileAtomic(name, predecessor string, data []byte, modTime time.Time) error {
	f, err := os.OpenFile(name+".tmp", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	InheritPermissions(f, predecessor)

	_, err = f.Write(data)
	if err == nil && !modTime.IsZero() {
		err = os.Chtimes(f.Name(), modTime, modTime)
	}
	if err == nil {
		err = CommitFile(f, name)
	}
	if err != nil {
		f.Close()
		_ = os.Remove(f.Name())
		return err
	}

	return SyncDir(filepath.Dir(name))
}

// CommitFile flushes, closes and renames a temporary file. The new name must be in the same directory. The
// rename is durable only after SyncDir.
func CommitFile(temporary *os.File, name string) error {
	if err := errors.Join(temporary.Sync(), temporary.Close()); err != nil {
		return err
	}
	return os.Rename(temporary.Name(), name)
}

// SyncDir makes a directory's entries durable.
func SyncDir(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
