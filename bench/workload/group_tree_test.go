package workload

import "testing"

func TestGroupTree_EveryGroupHasOneParent(t *testing.T) {
	widened := newGroupTree(3, 1, 9)
	widened.widen(8)
	for _, l := range []groupTree{newGroupTree(1, 5, 10), newGroupTree(4, 3, 100), newGroupTree(10, 2, 37), newGroupTree(5, 1, 9), widened} {
		held := make([]int, l.groups)
		for g := range l.groups {
			empty := true
			l.eachSubgroup(g, func(g int) { held[g]++; empty = false })
			level, n := l.locate(g)
			if l.starts[level]+n != g || empty != (level == l.lastLevel()) {
				t.Errorf("%v: group %d is the %d of level %d", l.sizes, g, n, level)
			}
			d := newAttributeRand(1, g)
			if leaf := l.leafBelow(g, &d); leaf < 0 || leaf >= l.leaves() {
				t.Errorf("%v: leaf %d below group %d", l.sizes, leaf, g)
			}
		}
		for g, n := range held {
			if want := min(g, 1); n != want {
				t.Errorf("%v: group %d is in %d groups", l.sizes, g, n)
			}
		}
	}
}
