// Package gate measures figures that do not depend on the machine or its load: reads, steps,
// allocations and, with a suitable tool, instructions. The command bench/compare runs these benchmarks
// in two source trees, so they should use only APIs that an older commit is likely to have.
//
// This package is not part of the supported API and may change in any version.
package gate
