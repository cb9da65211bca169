package authz

import "runtime"

// isCollected collects garbage until isFree returns true, and reports whether that has happened. Symbols
// and compiled schemas are freed by cleanups, which run some time after a collection.
func isCollected(isFree func() bool) bool {
	for range 200 {
		runtime.GC()
		if isFree() {
			return true
		}
	}
	return false
}
