package scc

import (
	"math/rand/v2"
	"testing"
)

func TestComponent_AgreesWithTheTransitiveClosure(t *testing.T) {
	const n = 9
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		var edges [n][]int
		var reaches [n][n]bool
		for range r.IntN(2 * n) {
			from, to := r.IntN(n), r.IntN(n)
			edges[from] = append(edges[from], to)
			reaches[from][to] = true
		}
		for via := range n {
			reaches[via][via] = true
			for a := range n {
				for b := range n {
					reaches[a][b] = reaches[a][b] || (reaches[a][via] && reaches[via][b])
				}
			}
		}
		f := New(func(v int) []int { return edges[v] })
		for a := range n {
			for b := range n {
				x, y := f.Component(a), f.Component(b)
				if (x == y) != (reaches[a][b] && reaches[b][a]) || (reaches[a][b] && x < y) {
					t.Fatalf("seed %d: got the components %d and %d for the vertices %d and %d of %v", seed, x, y, a, b, edges)
				}
			}
		}
	}
}
