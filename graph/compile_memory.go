package graph

import (
	"unsafe"

	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/schema"
)

// The memory of a graph has three parts:
//
//   - The tables that every compilation needs. Their size follows from the size of the schema.
//   - Optional optimizations: inlining and union searches. The compiler stops each one when it has used
//     Graph.allowance bytes.
//   - Caches, which queries fill. Each is emptied when it exceeds Graph.allowance bytes.

// useBytes estimates the memory cost of each use of a shape or hop. It covers the dependents, outlines and
// reverse indexes.
const useBytes = 32

// ownTermBytes estimates the memory needed to compile one relation or expression node, without inlining.
const ownTermBytes = 300

// Estimate returns an upper bound on the peak memory needed to validate and compile s, in bytes. It includes
// the syntax tree and the schema's Dependencies, but not schema.EstimateRegexpMemory. The schema need not be
// valid. Estimate itself needs little memory.
func Estimate(s *schema.Schema) int64 {
	parts := s.Stats()
	return neededBytes(parts) + parts.CaveatBytes + 2*allowanceOf(parts, threshold.Default().MinAllowance)
}

// neededBytes estimates the memory for a schema without its caveats and without optimizations.
func neededBytes(stats schema.Stats) int64 {
	const definitionBytes, relationBytes, typeBytes, hopBytes = 1000, 1300, 400, 400
	return stats.TreeBytes + stats.NameBytes + stats.Definitions*definitionBytes + stats.Relations*relationBytes + stats.Types*typeBytes +
		stats.Terms*ownTermBytes + stats.Hops*hopBytes + stats.Uses*useBytes
}

func allowanceOf(stats schema.Stats, minimum int) int64 {
	return max(int64(minimum), neededBytes(stats)/2)
}

// isAllowanceSpent reports whether inlining has used up its memory allowance. If so, the compiler must stop
// inlining permissions.
func (c *compiler) isAllowanceSpent() bool {
	// The size of a rewrite includes its bit set of subject kinds and its entry in compiler.shared.
	const childBytes = 8
	rewriteBytes := 1<<c.g.thresholds.KindBits/8 + 64
	size := len(c.g.rewrites)*rewriteBytes + len(c.g.children)*childBytes + (c.visits+c.hopUses)*useBytes
	return int64(size) > c.g.allowance+c.ownBytes
}

// Size estimates the memory that g holds now, in bytes. It includes the syntax tree, the symbols and
// the caches, but not the text of the schema.
func (g *Graph) Size() int64 {
	return g.compiledBytes + g.dependsBytes.Load() + g.reverseBytes.Load() + g.polarityBytes.Load()
}

// OnResize registers a callback that runs whenever a cache update changes g's Size. OnResize must be called
// before other goroutines use g.
func (g *Graph) OnResize(resized func()) { g.resized = resized }

// noteResize calls the OnResize callback, if there is one.
func (g *Graph) noteResize() {
	if g.resized != nil {
		g.resized()
	}
}

// bytesOf returns the size of a slice's backing array, in bytes.
func bytesOf[T any](s []T) int64 {
	var element T
	return int64(cap(s)) * int64(unsafe.Sizeof(element))
}

// bytes estimates the memory of the tables.
func (t *tables) bytes() int64 {
	// Approximate sizes of an empty map and of one name-to-index entry.
	const mapBytes, entryBytes = 300, 56
	size := bytesOf(t.types) + bytesOf(t.programs) + bytesOf(t.rewrites) + bytesOf(t.children) + bytesOf(t.shapes) + bytesOf(t.hops) + bytesOf(t.params) +
		bytesOf(t.searches) + bytesOf(t.subjectKinds) + bytesOf(t.shapeAt) + bytesOf(t.reach) + bytesOf(t.programReach) + bytesOf(t.cyclic) +
		int64(len(t.types))*(mapBytes+entryBytes) + int64(len(t.programs))*entryBytes
	for i := range t.programs {
		size += bytesOf(t.programs[i].family) + bytesOf(t.programs[i].nesting)
	}
	for i := range t.shapes {
		size += bytesOf(t.shapes[i].caveats)
	}
	for i := range t.searches {
		size += t.searches[i].bytes()
	}
	return size
}

// bytes estimates the memory that s refers to.
func (s *search) bytes() int64 {
	size := int64(s.roles.size()) + bytesOf(s.programs) + bytesOf(s.families)
	if len(s.programs) > 1 {
		size += int64(len(s.reach)) * int64(unsafe.Sizeof(s.reach[0]))
	}
	if s.masks != nil {
		size += int64(unsafe.Sizeof(*s.masks))
	}
	return size
}

// bytes estimates the memory of x.
func (x *reverseIndex) bytes() int64 {
	const overhead, programBytes, sourceBytes, edgeBytes = 600, 100, 80, 20
	return overhead + int64(len(x.programs))*programBytes + int64(len(x.subjects)+len(x.usersets))*sourceBytes + int64(x.size)*edgeBytes
}

// bytes estimates how much memory d uses when it is cached.
func (d dependsOn) bytes() int64 {
	const entryBytes = 100
	return entryBytes + bytesOf(d.shapes) + bytesOf(d.memberships) + bytesOf(d.params)
}
