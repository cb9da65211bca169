// Package gate measures figures that do not depend on the machine or its load:
// reads, steps, allocations and, with a suitable tool, instructions. bench/compare
// runs its benchmarks in two source trees, so they use only APIs that both are
// likely to have.
//
// This package is not part of the supported API and may change in any version.
package gate
