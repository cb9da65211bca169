// Package stripe helps to split a counter into copies on separate cache lines, called stripes.
package stripe

import "unsafe"

// Index chooses one of n stripes for the calling goroutine. n must be a power of two. Goroutines that
// run at the same time mostly get different stripes, so processors rarely wait for each other's
// cache lines.
func Index(n uint32) uint32 {
	// Each goroutine has its own stack of at least 2 KiB, so a hash of a local variable's address
	// without the low 11 bits tells goroutines apart. The hash multiplies by 2^64 divided by the
	// golden ratio, and takes the high bits, which are mixed best.
	const multiplier = 0x9e3779b97f4a7c15
	var here byte
	return uint32(uint64(uintptr(unsafe.Pointer(&here))>>11)*multiplier>>40) & (n - 1)
}
