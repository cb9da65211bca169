package bench

import (
	"sync"

	"github.com/pemba-authz/pemba/tuple"
)

// objectTuples holds the tuples of one object in order.
type objectTuples struct {
	object tuple.Object
	tuples []tuple.Tuple
}

// add adds a tuple that does not exist yet.
func (p *objectTuples) add(relation string, subject tuple.Subject) {
	p.tuples = append(p.tuples, tuple.Tuple{Object: p.object, Relation: relation, Subject: subject})
}

// addNew adds a tuple unless it exists.
func (p *objectTuples) addNew(relation string, subject tuple.Subject) {
	for i := range p.tuples {
		if p.tuples[i].Relation == relation && p.tuples[i].Subject == subject {
			return
		}
	}
	p.add(relation, subject)
}

// number parses the last number in an ID such as "c12-d345", the letter before it,
// and the preceding number: 12, 'd', 345. ok is false for other IDs.
func number(id string) (part int, letter byte, n int, ok bool) {
	if len(id) < 5 {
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

// fill returns the number of objects that use up a budget, if the i-th one has
// count(i) tuples, and the number of tuples that remain for the last one.
func fill(budget int, count func(i int) int) (objects, last int) {
	for budget > 0 {
		last = min(count(objects), budget)
		budget -= last
		objects++
	}
	return objects, last
}

// yieldPages yields the tuples of n pages. It returns false if yield does.
func yieldPages(n int, page func(i int) []tuple.Tuple, yield func(tuple.Tuple) bool) bool {
	for i := range n {
		for _, t := range page(i) {
			if !yield(t) {
				return false
			}
		}
	}
	return true
}

// maxCachedTuples is the maximum number of tuples that remembered keeps, at about
// 100 bytes each.
const maxCachedTuples = 2_000_000

// cachedPages caches the pages that f returns, up to a limit: large groups are
// requested often.
func cachedPages(f func(tuple.Object) []tuple.Tuple) func(tuple.Object) []tuple.Tuple {
	var mu sync.Mutex
	pages := make(map[tuple.Object][]tuple.Tuple)
	capacity := maxCachedTuples
	return func(o tuple.Object) []tuple.Tuple {
		mu.Lock()
		known, ok := pages[o]
		mu.Unlock()
		if ok {
			return known
		}
		made := f(o)
		mu.Lock()
		defer mu.Unlock()
		if _, again := pages[o]; !again && len(made) <= capacity {
			pages[o] = made
			capacity -= len(made)
		}
		return made
	}
}
