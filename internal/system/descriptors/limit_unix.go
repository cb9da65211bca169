//go:build unix

package descriptors

import (
	"math"
	"syscall"
)

// openLimit returns the maximum number of open descriptors of this process.
func openLimit() uint64 {
	var l syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l) != nil {
		return math.MaxUint64
	}
	return uint64(l.Cur)
}
