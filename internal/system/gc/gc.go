// Package gc tunes Go's garbage collector for a process that holds many tuples.
//
// By default, Go lets garbage grow as large as the live heap. That wastes memory here, because tuples
// and indexes contain no pointers, so the collector does not scan them and a large heap is cheap to
// collect. Instead, this package gives garbage a headroom of 64 MiB. The headroom grows to 512 MiB if
// it fills more than ten times a second, because such frequent collections take CPU time from
// requests.
//
// After three seconds without load, the package returns free memory to the system. Wait that long
// before you measure the memory of a node. On Linux, it also merges the heap into huge pages.
// Setting GOGC turns off everything but the memory limit.
package gc

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

const (
	// minHeadroom and maxHeadroom bound the bytes of garbage that may pile up between collections.
	minHeadroom = 64 << 20
	maxHeadroom = 512 << 20
	// The headroom is at least 1/liveDivisor of the live heap. Even without pointers, a larger heap takes
	// longer to mark and sweep.
	liveDivisor = 16

	// The headroom doubles if two collections are less than growInterval apart, and halves if they are
	// more than shrinkInterval apart.
	growInterval   = 100 * time.Millisecond
	shrinkInterval = 250 * time.Millisecond

	// minLive is the heap size in bytes below which Go does not collect.
	minLive = 4 << 20

	// maxHeadroomDivisor and freeDivisor limit the headroom; see headroomLimit.
	maxHeadroomDivisor = 32
	freeDivisor        = 4
	// The headroom for garbage is at least the memory limit divided by minHeadroomDivisor, even if the
	// process then exceeds the limit.
	minHeadroomDivisor = 64

	// The runtime's memory limit is set below the process's limit by a margin of 1/marginDivisor. The margin
	// covers global variables, which the runtime does not count, and brief overshoots.
	marginDivisor = 32

	// idleTicks is the number of ticks without load after which memory is returned to the system.
	idleTicks = 3
	// idleBytes is the allocation threshold for idleness. A tick counts as idle if the process has allocated
	// no more than this.
	idleBytes = 1 << 20
	// minReleaseBytes is the smallest amount of free memory that is worth returning.
	minReleaseBytes = 8 << 20
)

// A collector decides how much garbage may pile up. It is not safe for concurrent use.
type collector struct {
	// limit is the memory that the process may use, in bytes.
	limit uint64
	// runtimeLimit is the limit that the runtime has been given. See raisedLimit.
	runtimeLimit uint64
	// headroom is the garbage that may pile up before the next collection, in bytes.
	headroom uint64
	// percent is the GOGC value that the runtime has been given.
	percent int
	// last is when the last collection ended.
	last time.Time
}

// Tune takes control of the garbage collector for the life of the process. The limit is how many bytes of
// memory the process may use. If GOGC is set, Tune only sets the memory limit.
func Tune(limit uint64) {
	limit -= limit / marginDivisor
	debug.SetMemoryLimit(int64(limit))
	if os.Getenv("GOGC") != "" {
		return
	}
	c := &collector{last: time.Now(), limit: limit, runtimeLimit: limit}
	c.adjust(time.Now(), readMemory())
	afterCollection(func() { c.adjust(time.Now(), readMemory()) })
	go releaseWhenIdle(time.NewTicker(time.Second).C)
	go keepPagesMerged()
}

// adjust updates the runtime's GOGC value and memory limit after a collection.
func (c *collector) adjust(now time.Time, m memory) {
	c.headroom = min(nextHeadroom(c.headroom, now.Sub(c.last), m), headroomLimit(c.limit, m))
	c.last = now
	// Setting the percentage stops the world for a moment, so changes of under 10 % are skipped.
	if p := collectorPercent(c.headroom, m.live); p < c.percent*9/10 || p > c.percent*11/10 {
		c.percent = p
		debug.SetGCPercent(p)
	}
	if l := raisedLimit(c.limit, m.live); l != c.runtimeLimit {
		c.runtimeLimit = l
		debug.SetMemoryLimit(int64(l))
	}
}

// headroomLimit returns how many bytes of garbage may pile up under the given memory limit.
//
// Normally this is a small fraction of the limit. That keeps collections frequent, and the server needs them
// to learn its heap size.
//
// A heap with many pointers, as with thousands of small tenants, is too expensive to scan that often. In that
// case, the garbage may take a fraction of the free memory instead.
func headroomLimit(limit uint64, m memory) uint64 {
	free := limit - min(m.live, limit)
	return max(limit/maxHeadroomDivisor, min(m.scanned, free/freeDivisor))
}

// raisedLimit returns the memory limit to give the runtime. If the live heap is close to the configured
// limit, the result is raised to leave space for garbage. Otherwise Go would collect continuously.
func raisedLimit(limit, live uint64) uint64 {
	minLimit := live + limit/minHeadroomDivisor
	// The runtime needs about 1/32 more for its own overhead.
	return max(limit, minLimit+minLimit/32)
}

// MemoryLimit returns the default memory limit in bytes. It is 90% of the container's or the machine's
// memory, whichever is less. GOMEMLIMIT can lower it further.
func MemoryLimit() uint64 {
	limit, _ := DetectMemoryLimit()
	return limit
}

// DetectMemoryLimit is like MemoryLimit, but also describes the source of the limit.
func DetectMemoryLimit() (limit uint64, source string) {
	limit, source = math.MaxInt64, "no limit was detected"
	if n := uint64(debug.SetMemoryLimit(-1)); n < limit {
		limit, source = n, "$GOMEMLIMIT"
	}
	if n, err := memlimit.FromCgroup(); err == nil && n/10*9 < limit {
		limit, source = n/10*9, "90% of the container's memory"
	}
	if n, err := memlimit.FromSystem(); err == nil && n/10*9 < limit {
		limit, source = n/10*9, "90% of the machine's memory"
	}
	return limit, source
}

// LiveHeap returns the bytes that have survived the last collection.
func LiveHeap() int64 {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return int64(live[0].Value.Uint64())
}

// nextHeadroom returns the new headroom, given the time between the last two collections. The result is at
// least the size of the scanned heap. This bounds the collector's work to one byte scanned per byte
// allocated.
func nextHeadroom(headroom uint64, interval time.Duration, m memory) uint64 {
	switch {
	case interval < growInterval:
		headroom *= 2
	case interval > shrinkInterval:
		headroom /= 2
	}
	return max(min(max(headroom, minHeadroom, m.live/liveDivisor), maxHeadroom), m.scanned)
}

// collectorPercent returns the smallest GOGC value that allows headroom bytes of garbage.
func collectorPercent(headroom, live uint64) int {
	live = max(live, minLive)
	return int((headroom*100 + live - 1) / live)
}

// memory holds the runtime's statistics about the heap, in bytes.
type memory struct {
	// live is the heap that survived the last collection.
	live uint64
	// scanned is the part of the heap that contains pointers.
	scanned uint64
	// allocated is the sum of all allocations since the process began.
	allocated uint64
	// resident is the heap memory that has not been returned to the system.
	resident uint64
}

// readMemory reads the runtime's statistics. A statistic that the runtime lacks counts as 0.
func readMemory() (m memory) {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}, {Name: "/gc/heap/allocs:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/unused:bytes"}, {Name: "/memory/classes/heap/free:bytes"},
	}
	metrics.Read(samples)
	value := func(i int) uint64 {
		if samples[i].Value.Kind() != metrics.KindUint64 {
			return 0
		}
		return samples[i].Value.Uint64()
	}
	return memory{live: value(0), scanned: value(1), allocated: value(2), resident: value(3) + value(4) + value(5)}
}

// releaseWhenIdle collects garbage and returns free memory to the system after a few ticks without
// load. Left to itself, an idle runtime would not collect for two minutes.
func releaseWhenIdle(ticks <-chan time.Time) {
	var idle idleness
	for range ticks {
		if idle.tick(readMemory()) {
			debug.FreeOSMemory()
		}
	}
}

// idleness detects when the process has become idle, so that memory is returned to the system once after each
// period of load.
type idleness struct {
	// allocated is the value of memory.allocated at the last tick.
	allocated uint64
	// ticks counts the consecutive ticks without load.
	ticks int
}

// tick records a tick, and reports whether memory should be returned now.
func (i *idleness) tick(m memory) (release bool) {
	grown := m.allocated - i.allocated
	i.allocated = m.allocated
	i.ticks++
	if grown > idleBytes {
		i.ticks = 0
	}
	// Fragmented memory cannot be returned. Assume that it amounts to 1/16 of the live heap.
	return i.ticks == idleTicks && m.resident > m.live+m.live/16+minReleaseBytes
}

// afterCollection calls f after each garbage collection. The calls never overlap. It works by attaching a
// cleanup to an unreachable object. Each cleanup calls f and then sets up the next one.
func afterCollection(f func()) {
	type sentinel struct{ _ [16]byte }
	runtime.AddCleanup(new(sentinel), func(f func()) {
		f()
		afterCollection(f)
	}, f)
}
