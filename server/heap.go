package server

import (
	"log/slog"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
)

const (
	// heapInterval is how often a node reads the size of its live heap.
	heapInterval = 50 * time.Millisecond
	// minHeapLimit is the lowest limit that a heapWatch defends, in bytes. A smaller one leaves too little for requests.
	minHeapLimit = 256 << 20

	// The room is what the live heap leaves of roomPercent of the limit.
	roomPercent = 95
	// From criticalPercent on, readers are ended. That is above the 85 % up to which compactions may start.
	criticalPercent = 88
	// minReaderAge spares the short reads, which end by themselves.
	minReaderAge = time.Second
	// releaseDelay is how long ended readers have to return, before a collection frees their data.
	releaseDelay = 200 * time.Millisecond

	// While the room is small, the caches have their sizes divided by smallCacheDivisor, and the node
	// collects garbage every collectInterval, so that it notices when the room has grown.
	smallCacheDivisor = 4
	collectInterval   = 5 * time.Second
)

// A heapWatch keeps the live heap below the memory limit. The budgets of a node add up to more than the
// limit, because they are rarely all used, so it lowers them as the heap grows. See internal/work/HEAP.md.
type heapWatch struct {
	log *slog.Logger
	// limit, decisionCache and schemaCache are the configured sizes in bytes.
	limit, decisionCache, schemaCache int64
	// live returns the bytes that have survived the last garbage collection.
	live func() int64
	// pinnedTenants returns the tenants whose slow readers must be ended although the heap has room.
	pinnedTenants func() []string
	// questionRoom is the most that large questions may hold now, in bytes.
	questionRoom atomic.Int64

	// hasSmallCaches says that the caches are shrunk, and endedReaders counts the streams that were ended.
	hasSmallCaches atomic.Bool
	endedReaders   atomic.Uint64

	// collectAt is the time of the next forced collection. Only adjust uses it.
	collectAt time.Time
}

func newHeapWatch(c *Config) *heapWatch {
	h := &heapWatch{log: c.Log, limit: max(c.MemoryLimit, minHeapLimit), decisionCache: max(c.CacheSize, 0), schemaCache: c.SchemaCacheSize,
		live: c.liveHeap, pinnedTenants: func() []string { return nil }}
	h.questionRoom.Store(h.limit)
	return h
}

// adjust fits the budgets into the room that the live heap leaves. It must not run concurrently with itself.
func (h *heapWatch) adjust(now time.Time, service *authz.Service, guardServer *guard.Server) {
	if h.hasSmallCaches.Load() && now.After(h.collectAt) {
		runtime.GC()
		h.collectAt = now.Add(collectInterval)
	}
	live := h.live()
	room := h.limit/100*roomPercent - live
	guardServer.SetRoom(room)
	// What questions hold is already part of the live heap.
	h.questionRoom.Store(max(service.Scheduler().Memory.Held()+room/2, h.limit/64))
	h.adjustCaches(room, service)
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
		h.log.Warn("ended reads and watches, because the memory is almost full", "streams", ended, "heap", live, "limit", h.limit)
		h.endedReaders.Add(uint64(ended))
		h.collectAt = now.Add(releaseDelay)
	}
}

// adjustCaches shrinks the caches if the room is less than their sizes. It restores them when they can
// fill up without causing that again.
func (h *heapWatch) adjustCaches(room int64, service *authz.Service) {
	sizes := h.decisionCache + h.schemaCache
	minRoom := min(sizes, h.limit/5)
	switch {
	case !h.hasSmallCaches.Load() && room < minRoom:
		h.log.Warn("shrinking the caches, because the heap has little room", "room", room, "limit", h.limit)
		service.ResizeCaches(h.decisionCache/smallCacheDivisor, h.schemaCache/smallCacheDivisor)
		h.hasSmallCaches.Store(true)
	case h.hasSmallCaches.Load() && room > minRoom+sizes-sizes/smallCacheDivisor:
		h.log.Info("the caches have their full sizes again")
		service.ResizeCaches(h.decisionCache, h.schemaCache)
		h.hasSmallCaches.Store(false)
	}
}
