package workload

import "math/bits"

// A Permutation is a pseudo-random permutation of [0, size) that needs no table. It is a Feistel
// network over an even number of bits, which is applied repeatedly until the result is below size.
type Permutation struct {
	size, mask uint64
	halfBits   uint
	keys       [4]uint64
}

// NewPermutation returns the permutation of [0, size) that seed selects.
func NewPermutation(size, seed uint64) Permutation {
	half := uint(bits.Len64(size)+1) / 2
	p := Permutation{size: size, halfBits: half, mask: 1<<half - 1}
	for i := range p.keys {
		p.keys[i] = mix(seed + uint64(i) + 1)
	}
	return p
}

// Apply returns the value that the permutation maps n to. n must be less than the permutation's size.
func (p *Permutation) Apply(n uint64) uint64 {
	for {
		left, right := n>>p.halfBits, n&p.mask
		for _, k := range p.keys {
			left, right = right, left^mix(right^k)&p.mask
		}
		n = left<<p.halfBits | right
		if n < p.size {
			return n
		}
	}
}

// mix scrambles the bits of x with the output function of SplitMix64.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
