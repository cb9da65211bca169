// Package allocations measures in tests how often code allocates memory.
package allocations

import (
	"math"
	"testing"
)

// PerRun returns how often a call of f allocates. testing.AllocsPerRun also counts what the rest of the
// process allocates, so PerRun repeats it until the result is at most expected, up to ten times, and
// returns the lowest result.
func PerRun(runs int, expected float64, f func()) float64 {
	lowest := math.Inf(1)
	for i := 0; i < 10 && lowest > expected; i++ {
		lowest = min(lowest, testing.AllocsPerRun(runs, f))
	}
	return lowest
}
