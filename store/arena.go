package store

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"unsafe"
)

// arena stores immutable strings and identifies each by a number, so that
// elements that refer to strings contain no pointers. One writer; readers may
// read every string whose reference has been published.
type arena struct {
	chunks[byte]
	used uint64 // writer only: the last unit in use
}

// textRef is the position of a string: units of 8 bytes, counted from 1 across
// all chunks. It has at most textBits bits.
type textRef uint64

const (
	textUnit = 8
	textBits = 40
	maxText  = 1<<20 - 1 // bytes of one string
)

// locate returns the chunk that contains t, t's offset in it, and the chunk's
// size, in units. Chunk sizes follow the scheme of slab.
func (t textRef) locate() (chunk int, unit, units uint64) {
	x := uint64(t) + 4*firstChunk - 1
	b := bits.Len64(x) - 3
	top := x >> b
	return int(top) + 4*b - 12, x - top<<b, 1 << b
}

// add copies head and s, which has at most maxText bytes, into the next chunk
// that has room for both: a string never spans two chunks.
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
	b := a.chunks.add(chunk, int(units*textUnit))[unit*textUnit:]
	copy(b[copy(b, f):], s)
	a.used = uint64(t) + need - 1
	return t
}

// at returns the chunk's bytes from t on.
func (a *arena) at(t textRef) []byte {
	i, unit, _ := t.locate()
	if i < inlineChunks {
		return a.inner[i][unit*textUnit:]
	}
	return a.outer.Load()[i-inlineChunks][unit*textUnit:]
}

// hasEncodedPrefix reports whether c starts with the encoding of head and s; see add.
func hasEncodedPrefix(c []byte, head uint32, s string) bool {
	if head < 0x80 && len(s) < 0x80 { // each length takes one byte
		return len(c) >= 2+len(s) && c[0] == byte(head) && c[1] == byte(len(s)) && string(c[2:2+len(s)]) == s
	}
	if head < 1<<14 && len(s) < 0x80 { // head takes two bytes: large schemas have more than 128 names
		return len(c) >= 3+len(s) && c[0] == byte(head)|0x80 && c[1] == byte(head>>7) && c[2] == byte(len(s)) && string(c[3:3+len(s)]) == s
	}
	h, t := decodeText(c)
	return h == head && t == s
}

// get returns what add stored. The string remains valid after the arena has
// become garbage.
func (a *arena) get(t textRef) (head uint32, s string) { return decodeText(a.at(t)) }

// decodeText decodes the head and the string at the start of c.
func decodeText(c []byte) (head uint32, s string) {
	h, n := uint64(c[0]), uint64(c[1])
	at := 2
	if (h|n)&0x80 != 0 {
		h, at = binary.Uvarint(c)
		var more int
		n, more = binary.Uvarint(c[at:])
		at += more
	}
	if n == 0 {
		return uint32(h), ""
	}
	return uint32(h), unsafe.String(&c[at : at+int(n)][0], int(n))
}
