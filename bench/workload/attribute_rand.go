package workload

import "math/bits"

// attributeRand is a deterministic random number generator for one attribute, such as the editors of one
// document. Each attribute has its own generator, so attributes can be generated in any order.
type attributeRand struct{ state uint64 }

// newAttributeRand returns the generator for the attribute identified by numbers. The same arguments always
// give the same sequence.
func newAttributeRand(seed uint64, numbers ...int) attributeRand {
	r := attributeRand{mix(seed)}
	for _, n := range numbers {
		r.state = mix(r.state ^ uint64(n))
	}
	return r
}

// next returns 64 random bits, using the SplitMix64 algorithm.
func (r *attributeRand) next() uint64 {
	r.state += 0x9e3779b97f4a7c15
	return mix(r.state)
}

// intN returns a number in [0, n). n must be positive.
func (r *attributeRand) intN(n int) int {
	hi, _ := bits.Mul64(r.next(), uint64(n))
	return int(hi)
}

// float returns a number in [0, 1).
func (r *attributeRand) float() float64 { return float64(r.next()>>11) / (1 << 53) }

// oneIn returns true with probability 1/n.
func (r *attributeRand) oneIn(n int) bool { return r.intN(n) == 0 }
