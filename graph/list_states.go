package graph

import "github.com/pemba-authz/pemba/store"

// A state is a pair of a program and an object. A list keeps one state for each pair that it reaches.
type state struct {
	object store.ObjectID
	// program is an index into Graph.programs, except in an objectList, where it is a reverseIndex program
	// number.
	program int32
	steps
	// mark records what the list knows about the state. Each kind of list defines its own marks, and 0
	// means that the state is new.
	mark uint8
}

// steps is the length of the path to a state.
type steps struct {
	// depth counts the steps from object to object.
	depth uint16
	// nest counts the programs along the path.
	nest uint16
}

// deeper returns s with its two counts increased by the arguments, which must be 0 or 1. The counts saturate
// instead of overflowing.
func (s steps) deeper(depth, nest uint16) steps {
	const limit = 1<<16 - 2 // far beyond maxNested
	return steps{min(s.depth, limit) + depth, min(s.nest, limit) + nest}
}

// isWithin reports whether a check could follow a path of this length without exceeding its limits.
func (s steps) isWithin(l *Limits) bool { return int(s.depth) <= l.Depth && s.nest < maxNested }

// stateTable is a set of states.
type stateTable struct {
	// table maps a program and an object to an index into entries.
	table   table
	entries []state
}

func (t *stateTable) reset() {
	t.table.reset()
	t.entries = t.entries[:0]
}

// shrink frees a table that grew for an unusually large list.
func (t *stateTable) shrink() {
	const limit = 1 << 19
	if len(t.table.slots) > limit {
		*t = stateTable{}
	}
}

// findOrAdd returns the index of the state for a program and an object, creating the state if necessary.
func (t *stateTable) findOrAdd(program int32, object store.ObjectID) int32 {
	index, isNew := t.table.add(program, object)
	if isNew {
		t.entries = append(t.entries, state{object: object, program: program})
	}
	return index
}

// objectSet is a set of object IDs. IDs tend to be close together, so the set is a sparse bitmap.
type objectSet struct {
	// table maps id/64 to the index of the bitmap word that holds the ID's bit.
	table table
	words []uint64
}

func (s *objectSet) reset() {
	s.table.reset()
	s.words = s.words[:0]
}

// shrink frees a set that grew for an unusually large list.
func (s *objectSet) shrink() {
	const limit = 1 << 17
	if len(s.table.slots) > limit {
		*s = objectSet{}
	}
}

func (s *objectSet) contains(object store.ObjectID) bool {
	word, ok := s.table.find(0, object>>6)
	return ok && s.words[word]>>(object&63)&1 != 0
}

// add adds the object to the set, and reports whether it was new.
func (s *objectSet) add(object store.ObjectID) bool {
	word, isNew := s.table.add(0, object>>6)
	if isNew {
		s.words = append(s.words, 0)
	}
	before := s.words[word]
	s.words[word] |= 1 << (object & 63)
	return s.words[word] != before
}

// queue is a first-in, first-out queue.
type queue[T any] struct {
	items []T
	next  int
}

func (q *queue[T]) push(v T) { q.items = append(q.items, v) }

func (q *queue[T]) pop() (v T, ok bool) {
	if q.next == len(q.items) {
		q.items = q.items[:0]
		q.next = 0
		return v, false
	}
	v = q.items[q.next]
	q.next++
	return v, true
}

// reset empties q. It keeps the backing array for reuse, unless the array is unusually large.
func (q *queue[T]) reset() {
	const limit = 1 << 16
	if cap(q.items) > limit {
		q.items = nil
	}
	q.items = q.items[:0]
	q.next = 0
}
