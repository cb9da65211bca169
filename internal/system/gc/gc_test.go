package gc

import (
	"testing"
	"time"
)

func TestNextHeadroom_GrowsWithTheRateOfCollections(t *testing.T) {
	headroom := uint64(0)
	for _, step := range []struct {
		since  time.Duration
		memory memory
		want   uint64
	}{
		{time.Minute, memory{}, minHeadroom},
		{time.Millisecond, memory{}, 2 * minHeadroom},
		{time.Millisecond, memory{}, 4 * minHeadroom},
		{(growInterval + shrinkInterval) / 2, memory{}, 4 * minHeadroom},
		{time.Millisecond, memory{}, 8 * minHeadroom},
		{time.Millisecond, memory{}, maxHeadroom},
		// A large heap with pointers raises the headroom above its maximum.
		{time.Second, memory{scanned: 2 * maxHeadroom}, 2 * maxHeadroom},
		{time.Minute, memory{}, maxHeadroom},
		{time.Minute, memory{}, maxHeadroom / 2},
		// A large heap without pointers raises it much less.
		{time.Minute, memory{live: liveDivisor * 200 << 20}, 200 << 20},
		{time.Minute, memory{live: 1 << 40}, maxHeadroom},
	} {
		headroom = nextHeadroom(headroom, step.since, step.memory)
		if headroom != step.want {
			t.Fatalf("a collection after %v with %+v: got a headroom of %d, want %d", step.since, step.memory, headroom, step.want)
		}
	}
}

func TestHeadroomLimit_GrowsOnlyForAHeapWithPointers(t *testing.T) {
	const limit = 3200
	for m, want := range map[memory]uint64{
		{live: 2000, scanned: 10}:   100,
		{live: 2000, scanned: 200}:  200,
		{live: 2000, scanned: 1900}: 300,
		{live: 3000, scanned: 1900}: 100,
		{live: 4000, scanned: 1900}: 100,
	} {
		if got := headroomLimit(limit, m); got != want {
			t.Errorf("%+v: got %d, want %d", m, got, want)
		}
	}
}

func TestCollectorPercent_IsHeadroomOverLiveHeap(t *testing.T) {
	for live, want := range map[uint64]int{0: 1600, 1 << 20: 1600, 64 << 20: 100, 512 << 20: 13, 1 << 40: 1} {
		if got := collectorPercent(64<<20, live); got != want {
			t.Errorf("%d live bytes: got %d %%, want %d %%", live, got, want)
		}
	}
}

func TestIdleness_ReleasesOnceAfterLoad(t *testing.T) {
	var idle idleness
	load, releases := memory{live: 100 << 20, resident: 200 << 20}, 0
	for tick := range 30 {
		if tick < 5 || tick == 15 {
			load.allocated += 100 << 20
		}
		if idle.tick(load) {
			releases++
			if tick != 4+idleTicks && tick != 15+idleTicks {
				t.Errorf("memory is released at tick %d, want only %d ticks after load", tick, idleTicks)
			}
		}
	}
	if releases != 2 {
		t.Errorf("memory is released %d times, want 2", releases)
	}
}

func TestIdleness_KeepsSmallAmounts(t *testing.T) {
	var idle idleness
	for range 10 {
		if idle.tick(memory{live: 100 << 20, resident: 110 << 20}) {
			t.Fatal("10 MiB beside a heap of 100 MiB are released, want them kept")
		}
	}
}
