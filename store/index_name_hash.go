package store

import (
	"hash/maphash"
	"math/bits"
)

// nameHashSeed is random per process, so that clients cannot construct collisions.
var nameHashSeed = maphash.Comparable(maphash.MakeSeed(), 0)

// hashName hashes a name together with its kind, such as an object ID and its type. It reads every byte of
// the name, because many names differ only in the middle. Hashes are valid only within this process.
func hashName(kind Sym, name string) uint64 {
	h := nameHashSeed ^ uint64(kind)<<32 ^ uint64(len(name))
	for ; len(name) > 8; name = name[8:] {
		h = fold(h, load64(name))
	}
	// Pack the remaining bytes into one word. The loads may overlap, but together they cover every byte.
	var last uint64
	switch n := len(name); {
	case n == 8:
		last = load64(name)
	case n >= 4:
		last = uint64(load32(name)) | uint64(load32(name[n-4:]))<<32
	case n > 0:
		last = uint64(name[0]) | uint64(name[n/2])<<8 | uint64(name[n-1])<<16
	}
	return fold(h, last)
}

// fold mixes the word w into the hash h.
func fold(h, w uint64) uint64 {
	hi, lo := bits.Mul64(h^0x9e3779b97f4a7c15, w^nameHashSeed)
	return hi ^ lo
}

// load64 returns the first eight bytes of s as a little-endian number.
func load64(s string) uint64 {
	_ = s[7]
	return uint64(s[0]) | uint64(s[1])<<8 | uint64(s[2])<<16 | uint64(s[3])<<24 |
		uint64(s[4])<<32 | uint64(s[5])<<40 | uint64(s[6])<<48 | uint64(s[7])<<56
}

// load32 returns the first four bytes of s as a little-endian number.
func load32(s string) uint32 {
	_ = s[3]
	return uint32(s[0]) | uint32(s[1])<<8 | uint32(s[2])<<16 | uint32(s[3])<<24
}
