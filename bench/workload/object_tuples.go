package workload

import (
	"sync"

	"github.com/pemba-authz/pemba/tuple"
)

// objectTuples holds the tuples of one object in order.
type objectTuples struct {
	object tuple.Object
	tuples []tuple.Tuple
}

// add adds a tuple. The caller must know that it is not a duplicate.
func (t *objectTuples) add(relation string, subject tuple.Subject) {
	t.tuples = append(t.tuples, tuple.Tuple{Object: t.object, Relation: relation, Subject: subject})
}

// addNew adds a tuple unless it is a duplicate.
func (t *objectTuples) addNew(relation string, subject tuple.Subject) {
	for i := range t.tuples {
		if t.tuples[i].Relation == relation && t.tuples[i].Subject == subject {
			return
		}
	}
	t.add(relation, subject)
}

// parseID splits a generated ID into the index of its part (such as a company), its type letter and its
// number. For "c12-d345" it returns 12, 'd' and 345. ok is false if id has another form.
func parseID(id string) (part int, letter byte, n int, ok bool) {
	if len(id) < len("c0-d0") {
		return 0, 0, 0, false
	}
	i := 1
	for ; i < len(id) && id[i] >= '0' && id[i] <= '9'; i++ {
		part = part*10 + int(id[i]-'0')
	}
	if i == 1 || i+2 >= len(id) || id[i] != '-' {
		return 0, 0, 0, false
	}
	letter = id[i+1]
	for _, c := range []byte(id[i+2:]) {
		if c < '0' || c > '9' {
			return 0, 0, 0, false
		}
		n = n*10 + int(c-'0')
	}
	return part, letter, n, true
}

// fillBudget adds objects until the tuple budget is used up. Object i takes count(i) tuples. It returns the
// number of objects, and how many of the last object's tuples fit.
func fillBudget(budget int, count func(i int) int) (objects, last int) {
	for budget > 0 {
		last = min(count(objects), budget)
		budget -= last
		objects++
	}
	return objects, last
}

// yieldObjects yields the tuples of the objects 0 to n-1. It returns false as soon as yield does.
func yieldObjects(n int, tuplesOf func(i int) []tuple.Tuple, yield func(tuple.Tuple) bool) bool {
	for i := range n {
		for _, t := range tuplesOf(i) {
			if !yield(t) {
				return false
			}
		}
	}
	return true
}

// maxCachedTuples is the capacity of a cache created by cacheTuples. A tuple takes about 100 bytes.
const maxCachedTuples = 2_000_000

// cacheTuples wraps f, which generates the tuples of an object, in a cache of limited size. Large
// groups are expensive to generate and are requested often. The result is safe for concurrent use.
func cacheTuples(f func(tuple.Object) []tuple.Tuple) func(tuple.Object) []tuple.Tuple {
	var mu sync.Mutex
	cache := make(map[tuple.Object][]tuple.Tuple)
	capacity := maxCachedTuples
	return func(o tuple.Object) []tuple.Tuple {
		mu.Lock()
		known, ok := cache[o]
		mu.Unlock()
		if ok {
			return known
		}
		generated := f(o)
		mu.Lock()
		defer mu.Unlock()
		if _, isCached := cache[o]; !isCached && len(generated) <= capacity {
			cache[o] = generated
			capacity -= len(generated)
		}
		return generated
	}
}
