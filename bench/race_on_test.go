//go:build race

package bench

// racing reports whether the race detector is on. Under the race detector, a sync.Pool drops items at
// random, so allocations cannot be counted.
const racing = true
