package store

import (
	"slices"

	"github.com/pemba-authz/pemba/tuple"
)

// Objects yields the objects of some types that a visible tuple names on either side, including
// expired tuples: each once, in the order of the tuples, with the index of its type. Wildcards are
// no objects. Like Scan, it calls keepGoing every ScanStep versions, and it ends if that returns
// false.
func (v View) Objects(types []Sym, keepGoing func() bool, yield func(typ int, n ObjectID)) {
	var sides [][2]int // by shape: the indexes of the types of object and subject, -1 = not wanted
	for id := range v.g.shapesOf(tuple.Filter{}) {
		for int(id) >= len(sides) {
			sides = append(sides, [2]int{-1, -1})
		}
		sh := v.g.syms.Shape(id)
		sides[id] = [2]int{slices.Index(types, sh.Type), slices.Index(types, sh.SubjectType)}
		if sh.SubjectRelation == SymWildcard {
			sides[id][1] = -1
		}
	}
	seen := make([]uint64, v.g.nodes.len()/64+1)
	for ref := uint32(1); ref <= v.limit; ref++ {
		if ref%ScanStep == 0 && !keepGoing() {
			return
		}
		f := v.g.facts.at(ref)
		if int(f.shape) >= len(sides) || v.g.hasEndedBy(f, v.rev) {
			continue
		}
		for side, n := range [2]ObjectID{f.object, f.subject} {
			if typ := sides[f.shape][side]; typ >= 0 && seen[n/64]&(1<<(n%64)) == 0 {
				seen[n/64] |= 1 << (n % 64)
				yield(typ, n)
			}
		}
	}
}
