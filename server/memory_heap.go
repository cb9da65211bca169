package server

import (
	"log/slog"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
)

const (
	// heapInterval is how often a node reads the size of its live heap.
	heapInterval = 50 * time.Millisecond
	// criticalPercent is the heap size at which the node cancels read streams, as a percentage of the memory
	// limit. It is set a little above 85%, the highest usage at which a compaction may start.
	criticalPercent = 88
	// minReaderAge is the minimum age of a stream that may be canceled. Younger streams are likely to finish
	// soon anyway.
	minReaderAge = time.Second
	// releaseDelay is the time between canceling streams and forcing a garbage collection to free their data.
	releaseDelay = 200 * time.Millisecond
)

// A heapWatch cancels read streams when the live heap is almost full. A stream keeps its original view of the
// data alive, even after a compaction or after its tenant is deleted. No budget accounts for that memory.
type heapWatch struct {
	log *slog.Logger
	// limit is the memory limit in bytes.
	limit int64
	// live returns the bytes that have survived the last garbage collection.
	live func() int64
	// pinnedTenants returns the tenants whose slow readers must be canceled even if the heap is not full.
	pinnedTenants func() []string
	// endedReaders counts the streams that were canceled.
	endedReaders atomic.Uint64
}

// check cancels read streams if the heap is almost full, or if they prevent the node from loading tenants.
func (h *heapWatch) check(now time.Time, service *authz.Service, guardServer *guard.Server) {
	live := h.live()
	var ended int
	switch pinned := h.pinnedTenants(); {
	case live >= h.limit/100*criticalPercent:
		ended = guardServer.EndReaders(now.Add(-minReaderAge))
	case len(pinned) > 0:
		ended = guardServer.EndReadersOf(pinned, now.Add(-minReaderAge))
	default:
		return
	}
	service.DropPausedLists()
	if ended > 0 {
		h.log.Warn("canceled reads and watches, because the node is almost out of memory", "streams", ended, "heap", live, "limit", h.limit)
		h.endedReaders.Add(uint64(ended))
		// Without a collection, an idle node would not notice that its heap has shrunk.
		time.AfterFunc(releaseDelay, runtime.GC)
	}
}
