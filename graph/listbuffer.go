package graph

import (
	"strings"

	"github.com/pemba-authz/pemba/store"
)

// maxBuffered is the largest number of allowed results whose names are read together. Names
// are spread over memory; reading them together takes a third of the time.
const maxBuffered = 16

// resultBuffer holds allowed results that have not been yielded yet, in order.
type resultBuffer struct {
	n, capacity int // capacity grows from 1, so that the first results come immediately
	nodes       [maxBuffered]store.ObjectID
	positions   [maxBuffered]uint64
	ids         [maxBuffered]string
}

// emitAllowed lists an allowed candidate.
func (l *list) emitAllowed(n store.ObjectID) {
	if l.only != 0 {
		if n == l.only {
			l.emit(Listed{Decision: Allowed})
		}
	} else if l.prefix != "" || !l.noIDs {
		l.emitAllowedNamed(n)
	} else if l.position++; l.position > l.skip && !l.stopped {
		l.emit(Listed{Decision: Allowed})
	}
}

func (l *list) emitAllowedNamed(n store.ObjectID) {
	if isLocal(n) {
		if id, isRequested := l.candidate(n); isRequested {
			l.emit(Listed{ID: id, Decision: Allowed})
		}
		return
	}
	if l.position++; l.position <= l.skip {
		return
	}
	w := &l.buffered
	w.nodes[w.n], w.positions[w.n] = n, l.position
	if w.n++; w.n == w.capacity {
		w.capacity = min(2*w.capacity, maxBuffered)
		l.flush()
	}
}

// flush yields the waiting results. It must run before any later result is yielded.
func (l *list) flush() {
	w := &l.buffered
	if w.n == 0 {
		return
	}
	l.view.ObjectNames(w.nodes[:w.n], w.ids[:w.n])
	at := l.position
	for i := 0; i < w.n && !l.stopped; i++ {
		if l.position = w.positions[i]; strings.HasPrefix(w.ids[i], l.prefix) {
			l.emit(Listed{ID: w.ids[i], Decision: Allowed})
		}
	}
	l.position, w.n = at, 0
}
