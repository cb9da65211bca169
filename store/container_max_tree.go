package store

import "slices"

// A treeKey is a key of a maxTree. Keys are ordered lexicographically.
type treeKey [6]uint32

// A maxTree maps keys to positive values, and finds the keys with a given prefix whose values exceed
// a threshold. Each operation takes logarithmic time for each key that it touches.
//
// It is a treap (Seidel and Aragon, "Randomized search trees", 1996) whose nodes also hold the
// maximum of their subtree. The priorities depend on a secret seed, so clients cannot unbalance it.
// It is not safe for concurrent use. The zero value is an empty tree.
type maxTree struct {
	nodes slab[treeNode]
	root  uint32
	// free is the head of a list of unused nodes. The list is linked through the left child pointers.
	free uint32
	// len is the number of keys.
	len int
	// steps counts node visits, so that tests can bound the work.
	steps int
}

type treeNode struct {
	key   treeKey
	value int64
	// max is the largest value in the subtree.
	max int64
	// children holds the references of the left and the right child, or 0 for none.
	children [2]uint32
}

const left, right = 0, 1

func priority(node uint32) uint64 { return mix(mixSeed, uint64(node), 0) }

// get returns the value of key, or 0 if the tree does not contain it.
func (t *maxTree) get(key treeKey) int64 {
	for ref := t.root; ref != 0; {
		t.steps++
		n := t.nodes.at(ref)
		switch order := slices.Compare(key[:], n.key[:]); {
		case order < 0:
			ref = n.children[left]
		case order > 0:
			ref = n.children[right]
		default:
			return n.value
		}
	}
	return 0
}

// set sets the value of key. The value 0 removes the key.
func (t *maxTree) set(key treeKey, value int64) { t.root = t.setIn(t.root, &key, value) }

// setIn sets the value of key in the subtree ref, and returns the new root of that subtree.
func (t *maxTree) setIn(ref uint32, key *treeKey, value int64) uint32 {
	if ref == 0 {
		return t.add(key, value)
	}

	t.steps++
	n := t.nodes.at(ref)
	order := slices.Compare(key[:], n.key[:])
	if order == 0 && value == 0 {
		return t.remove(ref)
	}
	if order == 0 {
		n.value = value
		t.update(n)
		return ref
	}

	side := left
	if order > 0 {
		side = right
	}
	before := t.maxOf(n.children[side])
	child := t.setIn(n.children[side], key, value)

	if child == n.children[side] || child == 0 || priority(child) <= priority(ref) {
		n.children[side] = child
		after := t.maxOf(child)
		n.max = max(n.max, after)
		// Recompute n.max only if it may have decreased. Doing so reads the other child, which is usually a
		// cache miss.
		if after < before {
			t.update(n)
		}
		return ref
	}

	// Rotate the new child above n.
	top := t.nodes.at(child)
	n.children[side] = top.children[1-side]
	top.children[1-side] = ref
	t.update(n)
	t.update(top)
	return child
}

// add returns a new node without children, or 0 if value is 0.
func (t *maxTree) add(key *treeKey, value int64) uint32 {
	if value == 0 {
		return 0
	}
	ref := t.free
	if ref == 0 {
		ref, _ = t.nodes.next()
		t.nodes.publish()
	}
	n := t.nodes.at(ref)
	t.free = n.children[left]
	*n = treeNode{key: *key, value: value, max: value}
	t.len++
	return ref
}

// remove removes the root of the subtree ref, and returns the new root.
func (t *maxTree) remove(ref uint32) uint32 {
	n := t.nodes.at(ref)
	rest := t.merge(n.children[left], n.children[right])
	n.children[left] = t.free
	t.free = ref
	t.len--
	return rest
}

// merge joins two subtrees and returns the new root. Every key in the first subtree must be less than every
// key in the second.
func (t *maxTree) merge(low, high uint32) uint32 {
	if low == 0 || high == 0 {
		return max(low, high)
	}
	t.steps++
	if priority(low) > priority(high) {
		n := t.nodes.at(low)
		n.children[right] = t.merge(n.children[right], high)
		t.update(n)
		return low
	}
	n := t.nodes.at(high)
	n.children[left] = t.merge(low, n.children[left])
	t.update(n)
	return high
}

// update computes n.max from n's value and children.
func (t *maxTree) update(n *treeNode) {
	n.max = max(n.value, t.maxOf(n.children[left]), t.maxOf(n.children[right]))
}

// maxOf returns the largest value in the subtree ref, or 0 if it is empty.
func (t *maxTree) maxOf(ref uint32) int64 {
	if ref == 0 {
		return 0
	}
	return t.nodes.at(ref).max
}

// each calls yield for the keys that begin with prefix and whose value exceeds threshold, in descending
// order. It stops and returns false if yield returns false. yield must not change the tree.
func (t *maxTree) each(prefix []uint32, threshold int64, yield func(*treeNode) bool) bool {
	return t.eachIn(t.root, prefix, threshold, yield)
}

func (t *maxTree) eachIn(ref uint32, prefix []uint32, threshold int64, yield func(*treeNode) bool) bool {
	if ref == 0 {
		return true
	}
	t.steps++
	n := t.nodes.at(ref)
	if n.max <= threshold {
		return true
	}
	order := slices.Compare(prefix, n.key[:len(prefix)])
	if order >= 0 && !t.eachIn(n.children[right], prefix, threshold, yield) {
		return false
	}
	if order == 0 && n.value > threshold && !yield(n) {
		return false
	}
	return order > 0 || t.eachIn(n.children[left], prefix, threshold, yield)
}
