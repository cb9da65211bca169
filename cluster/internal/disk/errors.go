package disk

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/store"
)

// Errors of opening a data directory.
var (
	ErrLocked     = errors.New("the data directory is in use by another process")
	ErrForeignDir = errors.New("the data directory belongs to another node")
	// ErrNotEmpty refuses to restore into a directory that contains something.
	ErrNotEmpty = errors.New("the directory is not empty")
)

// ErrNeedsReplacement is wrapped by the errors of a node that cannot run with its data directory again.
// An operator must replace the node like one that has lost its disk.
var ErrNeedsReplacement = errors.New("this node must be replaced")

// CorruptError says that a file of the data directory is damaged, or was written by another
// version (see store.IsOtherVersion). The node does not start, so that acknowledged writes are never
// lost silently.
type CorruptError struct {
	File string
	Err  error
}

func (e *CorruptError) Error() string {
	switch {
	case errors.Is(e.Err, store.ErrNewerVersion):
		return fmt.Sprintf("%s: %v; start the node with that version", e.File, e.Err)
	case errors.Is(e.Err, store.ErrOlderVersion):
		// The error already says how to move the data.
		return fmt.Sprintf("%s: %v", e.File, e.Err)
	case e.isInaccessible():
		return fmt.Sprintf("%s cannot be read: %v", e.File, e.Err)
	}
	return fmt.Sprintf("%s is corrupt: %v", e.File, e.Err)
}

func (e *CorruptError) Unwrap() error { return e.Err }

// Is matches ErrNeedsReplacement, unless the file only belongs to another version or is inaccessible.
func (e *CorruptError) Is(target error) bool {
	return target == ErrNeedsReplacement && !store.IsOtherVersion(e.Err) && !e.isInaccessible()
}

// isInaccessible reports whether the process was unable to look at the file, which may well be intact.
func (e *CorruptError) isInaccessible() bool {
	return errors.Is(e.Err, fs.ErrPermission) || system.IsOutOfResources(e.Err)
}
