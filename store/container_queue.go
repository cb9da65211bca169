package store

import "sort"

// A queue is a first-in, first-out list. Each element has a sequence number, which does not change
// when older elements are removed. A queue is not safe for concurrent use.
type queue[T any] struct {
	// chunks holds the elements. Every chunk except the last has queueChunk elements.
	chunks [][]T
	// trimmed is the number of removed elements at the start of chunks[0].
	trimmed int
	// first is the sequence number of the oldest remaining element.
	first uint64
	// n is the number of remaining elements.
	n int
}

const queueChunk = 1024

func (q *queue[T]) add(e T) {
	if last := len(q.chunks) - 1; last >= 0 && len(q.chunks[last]) < queueChunk {
		q.chunks[last] = append(q.chunks[last], e)
	} else {
		q.chunks = append(q.chunks, append(make([]T, 0, 4), e))
	}
	q.n++
}

// at returns the i-th remaining element.
func (q *queue[T]) at(i int) T {
	i += q.trimmed
	return q.chunks[i/queueChunk][i%queueChunk]
}

// drop removes the oldest element.
func (q *queue[T]) drop() {
	q.trimmed++
	q.first++
	q.n--
	if q.trimmed == len(q.chunks[0]) {
		q.chunks[0] = nil
		q.chunks = q.chunks[1:]
		q.trimmed = 0
	}
}

// search uses binary search to find the index of the first element for which f is true. It returns q.n if
// there is none. As with sort.Search, f must be true for all later elements.
func (q *queue[T]) search(f func(T) bool) int {
	return sort.Search(q.n, func(i int) bool { return f(q.at(i)) })
}

// clone returns a copy that remains valid while the original changes.
func (q *queue[T]) clone() queue[T] {
	c := *q
	c.chunks = append([][]T(nil), q.chunks...)
	return c
}
