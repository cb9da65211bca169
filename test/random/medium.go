package random

import (
	"fmt"
	"math/rand/v2"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/tuple"
)

// mediumObjects is the number of objects available to MediumTuples, across all types.
const mediumObjects = 3000

// MediumTuples returns thousands of valid tuples for s, with distinct keys. They form wide relations, trees
// and dense cycles that are large enough to cross the evaluator's default thresholds. Checks on them may
// exceed the depth limit.
//
// The graph's best-connected objects, its hubs, are the ones returned by [Objects]. [Tuples], [Subject] and
// [Query] draw from the same objects, so they can be combined with MediumTuples.
func MediumTuples(r *rand.Rand, s *schema.Schema) []tuple.Tuple {
	seen := map[tuple.Key]bool{}
	var out []tuple.Tuple
	for _, d := range s.Definitions {
		for _, rel := range d.Relations {
			for _, k := range rel.Types {
				connect := func(object, subject int) {
					t := tupleOf(r, s, tuple.Object{Type: d.Name, ID: mediumID(object)}, rel.Name, k, mediumID(subject), false)
					if !seen[t.Key()] {
						seen[t.Key()] = true
						out = append(out, t)
					}
				}
				for range 1 + r.IntN(2) {
					pick(r, patterns)(r, mediumObjects/len(s.Definitions), connect)
				}
			}
		}
	}
	r.Shuffle(len(out), func(i, j int) { out[i], out[j] = out[j], out[i] })
	return out
}

// mediumID returns the ID of object number i of a type. The first objects are the hubs.
func mediumID(i int) string {
	if i < len(ids) {
		return ids[i]
	}
	return fmt.Sprint("o", i)
}

// A pattern generates a graph of one shape, such as a star or a tree, by calling connect for each edge.
// Objects and subjects are both numbered from 0 to n-1, and n is at least 100.
type pattern func(r *rand.Rand, n int, connect func(object, subject int))

var patterns = []pattern{sparse, sparse, star, reversed(star), tree, reversed(tree), ring}

// sparse adds a few tuples, mostly near the hubs.
func sparse(r *rand.Rand, n int, connect func(object, subject int)) {
	for range 1 + r.IntN(40) {
		connect(r.IntN(pick(r, []int{len(ids), 50, n})), r.IntN(pick(r, []int{len(ids), 50, n})))
	}
}

// star gives one hub many subjects.
func star(r *rand.Rand, n int, connect func(object, subject int)) {
	hub := r.IntN(len(ids))
	for _, subject := range r.Perm(n)[:pick(r, []int{25, 70, n / 3, n - 10})] {
		connect(hub, subject)
	}
}

// tree connects each object to its children.
func tree(r *rand.Rand, n int, connect func(object, subject int)) {
	fanout := pick(r, []int{2, 5, 30})
	for child := range (n - 1) / (1 + r.IntN(4)) {
		connect(child/fanout, child+1)
	}
}

// ring arranges up to 64 objects in a circle, and connects each object to its nearest neighbors on both
// sides.
func ring(r *rand.Rand, _ int, connect func(object, subject int)) {
	size := 15 + r.IntN(50)
	width := 1 + r.IntN(10)
	for object := range size {
		for distance := 1; distance <= width; distance++ {
			connect(object, (object+distance)%size)
			connect((object+distance)%size, object)
		}
	}
}

// reversed returns p with objects and subjects swapped.
func reversed(p pattern) pattern {
	return func(r *rand.Rand, n int, connect func(object, subject int)) {
		p(r, n, func(object, subject int) { connect(subject, object) })
	}
}
