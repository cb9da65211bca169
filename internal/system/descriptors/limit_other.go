//go:build !unix

package descriptors

import "math"

// openLimit reports that there is no limit. These systems do not number descriptors consecutively,
// so inUse could not count them.
func openLimit() uint64 { return math.MaxUint64 }
