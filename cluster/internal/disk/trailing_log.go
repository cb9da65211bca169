package disk

import (
	"slices"
	"sync"
)

// trailingLog estimates how many of the newest log entries fit into a given number of bytes. Entry sizes vary
// too much to use an average, so it samples the byte offsets of recent entries.
type trailingLog struct {
	keep int64 // number of bytes to keep; must be set before use

	mu sync.Mutex
	// marks is in ascending order of both index and offset. Guarded by mu.
	marks []trailingMark
}

// trailingMark records where an entry begins in the log.
type trailingMark struct {
	index uint64
	bytes int64 // log size before the entry at index
}

// trailingSteps is the approximate number of marks.
const trailingSteps = 64

// note records the byte offset of the entry at index. It skips entries that are too close to the previous
// mark, and drops marks that are no longer needed.
func (t *trailingLog) note(index uint64, bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.marks); n > 0 && bytes-t.marks[n-1].bytes < t.keep/trailingSteps {
		return
	}
	// Drop the marks that lie more than t.keep bytes back, except for the newest of them.
	obsolete := 0
	for obsolete+1 < len(t.marks) && bytes-t.marks[obsolete+1].bytes > t.keep {
		obsolete++
	}
	t.marks = append(slices.Delete(t.marks, 0, obsolete), trailingMark{index: index, bytes: bytes})
}

// truncate discards the marks for index and later entries. It is called when a follower's log is truncated.
func (t *trailingLog) truncate(index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := len(t.marks)
	for n > 0 && t.marks[n-1].index >= index {
		n--
	}
	t.marks = t.marks[:n]
}

// entries estimates how many entries at the end of the log fit into t.keep bytes. The arguments are the log's
// last index and its total size.
func (t *trailingLog) entries(last uint64, bytes int64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.marks {
		if bytes-m.bytes <= t.keep && m.index <= last {
			return last - m.index + 1
		}
	}
	return 0
}
