//go:build !unix

package descriptors

import "math"

// openLimit returns no limit, because descriptors are not numbered consecutively on
// these systems.
func openLimit() uint64 { return math.MaxUint64 }
