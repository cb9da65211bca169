package store

import (
	"maps"
	"math/rand/v2"
	"testing"
)

// A maximum that is too high changes no result, but lets searches visit expired tuples.
func TestMaxTree_AgreesWithAMapAndKeepsExactMaxima(t *testing.T) {
	const seed = 1
	r := rand.New(rand.NewPCG(seed, 2))
	var tree maxTree
	want := map[treeKey]int64{}
	for i := range 3000 {
		key, value := treeKey{r.Uint32N(4), r.Uint32N(50)}, max(0, r.Int64N(1500)-500)
		tree.set(key, value)
		want[key] = value
		maps.DeleteFunc(want, func(_ treeKey, v int64) bool { return v == 0 })
		got := map[treeKey]int64{}
		tree.each(nil, 0, func(n *treeNode) bool {
			got[n.key] = n.value
			exact := *n
			tree.update(&exact)
			if n.max != exact.max {
				t.Fatalf("seed %d, step %d: got the maximum %d, want %d", seed, i, n.max, exact.max)
			}
			return true
		})
		if !maps.Equal(got, want) || tree.len != len(want) || tree.get(key) != value {
			t.Fatalf("seed %d, step %d: got %v with the length %d, want %v", seed, i, got, tree.len, want)
		}
	}
}
