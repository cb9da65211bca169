package store

import (
	"math/bits"
	"sync/atomic"
)

// Slabs and arenas allocate their memory in chunks. The chunk size doubles after every four chunks,
// so small slabs stay small, and at most a fifth of a large slab is unused.
const (
	// firstChunk is the number of elements in each of the first four chunks.
	firstChunk = 4
	// inlineChunks is the number of chunks that are referenced directly from the struct, which saves a
	// pointer load. Together they hold 48 elements.
	inlineChunks = 8
	// outerChunks is the maximum number of chunks after the inline chunks. It is enough for a slab of 1<<31
	// elements.
	outerChunks = 136
)

// chunks is an array that grows without moving its elements. Only one goroutine may add chunks. It must add a
// chunk before it publishes any reference into it, so that readers need no lock.
type chunks[T any] struct {
	inner [inlineChunks][]T
	outer atomic.Pointer[[outerChunks][]T]
}

// A slab is an append-only array whose elements never move. An element is identified by its
// reference, which is its position counted from 1. The reference 0 means "none".
//
// There may be one writer, which calls next, fills the element and calls publish. Readers need no
// lock to access a published element. If T contains no pointers, the garbage collector does not scan
// the elements.
type slab[T any] struct {
	chunks[T]
	// n is the number of published elements.
	n atomic.Uint32
}

// len returns the number of elements. Readers may access references 1 to len.
func (s *slab[T]) len() uint32 { return s.n.Load() }

// at returns a pointer to the element that ref refers to. ref must not be 0.
func (s *slab[T]) at(ref uint32) *T {
	// Find the chunk index i and the offset within the chunk. Chunks come in groups of four of equal size,
	// and the size doubles with each group. Biasing ref so that reference 1 becomes 16 lets the bits of x
	// encode the position:
	//
	//   - The bit length of x selects the group.
	//   - The top three bits, which range from 4 to 7, select a chunk in the group.
	//   - The remaining b bits are the offset.
	//
	// Subtracting 12 makes the first chunk's index 0.
	x := ref + 4*firstChunk - 1
	b := uint32(bits.Len32(x)-3) & 31
	top := x >> b
	off, i := x-top<<b, top+4*b-12
	if i < inlineChunks {
		return &s.inner[i][off]
	}
	return &s.outer.Load()[i-inlineChunks][off]
}

// next returns the reference of the next element and a pointer to it. The writer fills the element
// and then calls publish.
func (s *slab[T]) next() (ref uint32, elem *T) {
	ref = s.n.Load() + 1
	x := ref + 4*firstChunk - 1
	b := bits.Len32(x) - 3
	// Allocate a new chunk if this is its first element. See slab.at for the arithmetic.
	if x&(1<<b-1) == 0 {
		s.add(int(x>>b)+4*b-12, 1<<b)
	}
	return ref, s.at(ref)
}

// publish makes the new element visible to readers. Call it after filling the element returned by s.next.
func (s *slab[T]) publish() { s.n.Add(1) }

// add returns chunk i. If the chunk does not exist yet, it is allocated with n elements.
func (c *chunks[T]) add(i, n int) []T {
	chunk := &c.inner[min(i, inlineChunks-1)]
	if i >= inlineChunks {
		outer := c.outer.Load()
		if outer == nil {
			outer = new([outerChunks][]T)
			c.outer.Store(outer)
		}
		chunk = &outer[i-inlineChunks]
	}
	if *chunk == nil {
		*chunk = make([]T, n)
	}
	return *chunk
}
