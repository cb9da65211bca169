package store

import (
	"fmt"
	"strings"
	"testing"
)

// Names that differ in one byte or in their kind must have hashes that differ in both the upper
// and the lower half, whatever the length of the names.
func TestHashName_DistinguishesNames(t *testing.T) {
	upper, lower, n := map[uint32]bool{}, map[uint32]bool{}, 0
	add := func(of Sym, name string) {
		h := hashName(of, name)
		if h != hashName(of, strings.Clone(name)) {
			t.Fatalf("%q has two hashes", name)
		}
		upper[uint32(h>>32)], lower[uint32(h)], n = true, true, n+1
	}
	for length := range 40 {
		add(0, strings.Repeat("a", length))
		add(1, strings.Repeat("a", length))
		for at := range length {
			for _, c := range "bcd" {
				name := []byte(strings.Repeat("a", length))
				name[at] = byte(c)
				add(0, string(name))
			}
		}
	}
	for i := range 100_000 {
		add(7, fmt.Sprintf("user-%08d", i))
	}
	// Among n random 32-bit numbers, n*n/2^33 collisions are expected, which is one or two here.
	if len(upper) < n-12 || len(lower) < n-12 {
		t.Errorf("of %d names, %d and %d halves of hashes", n, len(upper), len(lower))
	}
}
