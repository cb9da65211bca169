//go:build !unix

package disk

import (
	"math"
	"os"
)

// lockFile opens name but does not lock it on this system. bbolt's own lock on raft.db still keeps
// a second process out.
func lockFile(name string) (*os.File, error) {
	return os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
}

// FreeSpace is not implemented on this system.
func FreeSpace(string) (free, size int64, err error) { return math.MaxInt64, math.MaxInt64, nil }

// ChownLike is not implemented on this system.
func ChownLike(ownerDir, dir string) {}
