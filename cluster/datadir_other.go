//go:build !unix

package cluster

import (
	"math"
	"os"
)

// lockFile opens name but does not lock it on this system. bbolt's own lock on raft.db still keeps
// a second process out.
func lockFile(name string) (*os.File, error) {
	return os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
}

// freeDisk is not implemented on this system.
func freeDisk(string) (free, size int64, err error) { return math.MaxInt64, math.MaxInt64, nil }

// chownLike is not implemented on this system.
func chownLike(ownerDir, dir string) {}
