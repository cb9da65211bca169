package store

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"sync/atomic"
	"unsafe"
)

// An arena stores immutable strings and identifies each by a number. This lets other structures refer to
// strings without using pointers. Each string has a 32-bit tag, called its head. For example, the head of an
// object ID is the object's type.
//
// Only one goroutine may add strings. Readers need no lock to read a string whose reference has been
// published.
type arena struct {
	chunks[byte]
	// overflow holds the chunks whose index is firstOverflow or higher. It is nil if there are none.
	overflow atomic.Pointer[[][]byte]
	// used is the position at which the last string ends, in units of textUnit bytes. Only the writer
	// accesses it.
	used uint64
	// length is the total length of the strings, and longest is the length of the longest one, in bytes.
	// Only the writer accesses them.
	length  int64
	longest int
}

// A textRef is the position of a string in an arena, in units of textUnit bytes. Positions start at 1,
// continue across chunks, and fit into textBits bits.
type textRef uint64

const (
	// textUnit is the alignment of strings in an arena, in bytes.
	textUnit = 8
	textBits = 40
	// maxText is the maximum length of one string, in bytes.
	maxText = 1<<20 - 1
	// maxChunkBits limits a chunk to 1<<maxChunkBits units, or 2 MiB. Without a limit, chunks would grow in
	// proportion to the arena. An arena can hold almost all of a node's data, so one new chunk could push the
	// node over its memory limit.
	maxChunkBits  = 18
	firstOverflow = inlineChunks + outerChunks
)

// locate returns the index of the chunk that contains t, the offset of t in that chunk, and the
// size of the chunk. The offset and the size are in units. slab.at explains the arithmetic.
func (t textRef) locate() (chunk int, unit, units uint64) {
	x := uint64(t) + 4*firstChunk - 1
	b := min(bits.Len64(x)-3, maxChunkBits)
	top := x >> b
	return int(top) + 4*b - 12, x - top<<b, 1 << b
}

// add stores head and s and returns their position. The encoding is head and len(s) as uvarints, followed by
// the bytes of s. A string never spans two chunks, so add skips chunks that have too little free space. It
// panics if s is longer than maxText.
func (a *arena) add(head uint32, s string) textRef {
	if len(s) > maxText {
		panic(fmt.Sprintf("store: a string of %d bytes", len(s)))
	}

	var front [2 * binary.MaxVarintLen32]byte
	f := binary.AppendUvarint(binary.AppendUvarint(front[:0], uint64(head)), uint64(len(s)))
	need := uint64(len(f)+len(s)+textUnit-1) / textUnit

	t := textRef(a.used + 1)
	chunk, unit, units := t.locate()
	for unit+need > units {
		t += textRef(units - unit)
		chunk, unit, units = t.locate()
	}
	if t>>textBits != 0 {
		panic("store: the string arena is full")
	}

	b := a.chunk(chunk, int(units*textUnit))[unit*textUnit:]
	copy(b[copy(b, f):], s)
	a.used = uint64(t) + need - 1
	a.length += int64(len(s))
	a.longest = max(a.longest, len(s))
	return t
}

// chunk returns chunk i. If the chunk does not exist yet, it is allocated with the given size in bytes.
// Overflow chunks are always requested in order, because each is large enough for any string and so is never
// skipped.
func (a *arena) chunk(i, size int) []byte {
	if i < firstOverflow {
		return a.chunks.add(i, size)
	}
	var overflow [][]byte
	if known := a.overflow.Load(); known != nil {
		overflow = *known
	}
	if i-firstOverflow < len(overflow) {
		return overflow[i-firstOverflow]
	}
	// This is safe for concurrent readers: append does not modify the elements of the old slice.
	longer := append(overflow, make([]byte, size))
	a.overflow.Store(&longer)
	return longer[i-firstOverflow]
}

// at returns the bytes from position t to the end of its chunk.
func (a *arena) at(t textRef) []byte {
	i, unit, _ := t.locate()
	if i < inlineChunks {
		return a.inner[i][unit*textUnit:]
	}
	if i < firstOverflow {
		return a.outer.Load()[i-inlineChunks][unit*textUnit:]
	}
	return (*a.overflow.Load())[i-firstOverflow][unit*textUnit:]
}

// hasEncodedPrefix reports whether c begins with the bytes that arena.add would store for head and s.
func hasEncodedPrefix(c []byte, head uint32, s string) bool {
	// In the common case, the head and the length take one byte each.
	if head < 0x80 && len(s) < 0x80 {
		return len(c) >= 2+len(s) && c[0] == byte(head) && c[1] == byte(len(s)) && string(c[2:2+len(s)]) == s
	}
	// In schemas with more than 128 names, the head can take two bytes.
	if head < 1<<14 && len(s) < 0x80 {
		return len(c) >= 3+len(s) && c[0] == byte(head)|0x80 && c[1] == byte(head>>7) && c[2] == byte(len(s)) && string(c[3:3+len(s)]) == s
	}
	h, t := decodeText(c)
	return h == head && t == s
}

// get returns the head and the string at position t. The string shares memory with the arena and
// remains valid even when nothing else refers to the arena.
func (a *arena) get(t textRef) (head uint32, s string) { return decodeText(a.at(t)) }

// decodeText decodes the head and the string at the start of c.
func decodeText(c []byte) (head uint32, s string) {
	h, n := uint64(c[0]), uint64(c[1])
	start := 2
	if (h|n)&0x80 != 0 {
		h, start = binary.Uvarint(c)
		var more int
		n, more = binary.Uvarint(c[start:])
		start += more
	}
	if n == 0 {
		return uint32(h), ""
	}
	return uint32(h), unsafe.String(&c[start : start+int(n)][0], int(n))
}
