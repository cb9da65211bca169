package bench

// A groupTree is a tree of nested groups. Groups are numbered level by level, starting with 0 for the
// single outermost group.
type groupTree struct {
	sizes  []int // the number of groups on each level
	starts []int // the ID number of the first group on each level
	groups int   // the total number of groups
}

// newGroupTree returns a tree with depth levels. Each level has width times as many groups as the
// level above it, but no more than limit.
func newGroupTree(depth, width, limit int) groupTree {
	l := groupTree{}
	for size := 1; len(l.sizes) < depth; size = max(size, min(size*width, limit)) {
		l.starts = append(l.starts, l.groups)
		l.sizes = append(l.sizes, size)
		l.groups += size
	}
	return l
}

// widen adds groups to the last level until it has at least minimum groups.
func (l *groupTree) widen(minimum int) {
	more := max(0, minimum-l.sizes[l.last()])
	l.sizes[l.last()] += more
	l.groups += more
}

// last returns the innermost level, whose groups contain the users.
func (l *groupTree) last() int { return len(l.sizes) - 1 }

// leaves returns the number of groups on the last level.
func (l *groupTree) leaves() int { return l.sizes[l.last()] }

// locate returns the level of group g and its index there.
func (l *groupTree) locate(g int) (level, n int) {
	for level = l.last(); l.starts[level] > g; level-- {
	}
	return level, g - l.starts[level]
}

// inner returns the range of groups on the next level that the n-th group of level
// contains.
func (l *groupTree) inner(level, n int) (from, to int) {
	above, below := l.sizes[level], l.sizes[level+1]
	return (n*below + above - 1) / above, ((n+1)*below + above - 1) / above
}

// leavesBelow returns the range of groups on the last level below the n-th group of
// level.
func (l *groupTree) leavesBelow(level, n int) (from, to int) {
	from, to = n, n+1
	for ; level < l.last(); level++ {
		from, _ = l.inner(level, from)
		_, to = l.inner(level, to-1)
	}
	return from, to
}

// leafBelow returns a random group of the last level below group g.
func (l *groupTree) leafBelow(g int, d *attributeRand) int {
	from, to := l.leavesBelow(l.locate(g))
	return from + d.intN(to-from)
}

// below yields the groups that group g directly contains.
func (l *groupTree) below(g int, yield func(g int)) {
	level, n := l.locate(g)
	if level == l.last() {
		return
	}
	from, to := l.inner(level, n)
	for i := from; i < to; i++ {
		yield(l.starts[level+1] + i)
	}
}
