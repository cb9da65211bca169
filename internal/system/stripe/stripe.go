// Package stripe spreads counters over cache lines.
package stripe

import "unsafe"

// Index returns a number below n, a power of two, for the calling goroutine. Goroutines that run at the same
// time mostly get different numbers, so processors rarely wait for each other's cache lines.
func Index(n uint32) uint32 {
	var here byte // goroutines have separate stacks of at least 2 KiB
	return uint32(uint64(uintptr(unsafe.Pointer(&here))>>11)*0x9e3779b97f4a7c15>>40) & (n - 1)
}
