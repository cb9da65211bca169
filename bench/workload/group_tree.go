package workload

// A groupTree is a tree of nested groups. Groups are numbered level by level, starting with 0 for the
// single outermost group.
type groupTree struct {
	sizes  []int // the number of groups on each level
	starts []int // the ID number of the first group on each level
	groups int   // the total number of groups
}

// newGroupTree returns a tree with the given number of levels. From one level to the next, the number of
// groups is multiplied by width, and capped at limit.
func newGroupTree(depth, width, limit int) groupTree {
	l := groupTree{}
	for size := 1; len(l.sizes) < depth; size = max(size, min(size*width, limit)) {
		l.starts = append(l.starts, l.groups)
		l.sizes = append(l.sizes, size)
		l.groups += size
	}
	return l
}

// widen grows the last level, if necessary, to the given minimum number of groups.
func (t *groupTree) widen(minimum int) {
	extra := max(0, minimum-t.sizes[t.lastLevel()])
	t.sizes[t.lastLevel()] += extra
	t.groups += extra
}

// lastLevel returns the innermost level, whose groups contain the users.
func (t *groupTree) lastLevel() int { return len(t.sizes) - 1 }

// leaves returns the number of groups on the last level.
func (t *groupTree) leaves() int { return t.sizes[t.lastLevel()] }

// locate returns the level of group g and its index within that level.
func (t *groupTree) locate(g int) (level, n int) {
	level = t.lastLevel()
	for t.starts[level] > g {
		level--
	}
	return level, g - t.starts[level]
}

// childRange returns the subgroups of the n-th group on the given level, as a half-open range of indexes on
// the next level.
func (t *groupTree) childRange(level, n int) (from, to int) {
	above, below := t.sizes[level], t.sizes[level+1]
	return (n*below + above - 1) / above, ((n+1)*below + above - 1) / above
}

// leavesBelow returns the innermost groups below the n-th group on the given level, as a half-open range of
// indexes on the last level.
func (t *groupTree) leavesBelow(level, n int) (from, to int) {
	from, to = n, n+1
	for ; level < t.lastLevel(); level++ {
		from, _ = t.childRange(level, from)
		_, to = t.childRange(level, to-1)
	}
	return from, to
}

// leafBelow returns a random innermost group in the subtree of group g.
func (t *groupTree) leafBelow(g int, r *attributeRand) int {
	from, to := t.leavesBelow(t.locate(g))
	return from + r.intN(to-from)
}

// eachSubgroup yields the groups that group g directly contains.
func (t *groupTree) eachSubgroup(g int, yield func(g int)) {
	level, n := t.locate(g)
	if level == t.lastLevel() {
		return
	}
	from, to := t.childRange(level, n)
	for i := from; i < to; i++ {
		yield(t.starts[level+1] + i)
	}
}
