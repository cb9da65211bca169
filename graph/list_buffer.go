package graph

import (
	"strings"

	"github.com/pemba-authz/pemba/store"
)

// maxBuffered is the maximum batch size for looking up the names of allowed results. The names are scattered
// in memory, and batching makes the lookups three times faster.
const maxBuffered = 16

// resultBuffer holds allowed results that have not been yielded yet, in order.
type resultBuffer struct {
	// n is the number of buffered results. The buffer is flushed when it reaches capacity. The capacity
	// starts at 1, so that the first result is not delayed, and then doubles with each batch.
	n, capacity int
	objects     [maxBuffered]store.ObjectID
	positions   [maxBuffered]uint64
	ids         [maxBuffered]string
}

// emitAllowed adds the object to the results as allowed. The result may wait in the buffer until the next flush.
func (l *list) emitAllowed(object store.ObjectID) {
	switch {
	case l.prefix != "" || !l.noIDs:
		l.emitAllowedNamed(object)
	default:
		l.position++
		if l.position > l.skip && !l.stopped {
			l.emit(Listed{Decision: Allowed})
		}
	}
}

// emitAllowedNamed is the slow path of emitAllowed, for lists that need the name of each result.
func (l *list) emitAllowedNamed(object store.ObjectID) {
	if isLocal(object) {
		if id, isRequested := l.candidate(object); isRequested {
			l.emit(Listed{ID: id, Decision: Allowed})
		}
		return
	}

	l.position++
	if l.position <= l.skip {
		return
	}

	buf := &l.buffered
	buf.objects[buf.n] = object
	buf.positions[buf.n] = l.position
	buf.n++
	if buf.n == buf.capacity {
		buf.capacity = min(2*buf.capacity, maxBuffered)
		l.flush()
	}
}

// flush yields the waiting results. It must run before any later result is yielded.
func (l *list) flush() {
	buf := &l.buffered
	if buf.n == 0 {
		return
	}
	l.view.ObjectNames(buf.objects[:buf.n], buf.ids[:buf.n])
	current := l.position
	for i := 0; i < buf.n && !l.stopped; i++ {
		l.position = buf.positions[i]
		if strings.HasPrefix(buf.ids[i], l.prefix) {
			l.emit(Listed{ID: buf.ids[i], Decision: Allowed})
		}
	}
	l.position = current
	buf.n = 0
}
