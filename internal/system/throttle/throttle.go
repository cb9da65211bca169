// Package throttle slows down background work, such as writing a snapshot, so that it does not
// delay requests.
package throttle

import (
	"runtime"
	"runtime/metrics"
	"time"
)

// A Throttle makes a goroutine work in short slices and sleep in between. runtime.Gosched is not
// enough: while one goroutine is always ready and the others wait for the disk, Go looks for
// network data only every 10 ms. The zero value is ready to use.
type Throttle struct {
	start   time.Time     // when the current slice began
	slice   time.Duration // length of the current slice; its last step may take longer
	samples []metrics.Sample
}

const (
	sleepTime   = time.Millisecond // between two slices
	maxSlice    = time.Millisecond // of work
	sliceGrowth = maxSlice / 10    // from one slice to the next, while the node is idle
)

// Yield is called after each 0.2 ms of work or less. While the node is busy, a slice is a single step.
func (t *Throttle) Yield() {
	if time.Since(t.start) < t.slice {
		return
	}
	time.Sleep(sleepTime)
	t.slice = min(t.slice+sliceGrowth, maxSlice)
	if t.isBusy() {
		t.slice = 0
	}
	t.start = time.Now()
}

// isBusy reports whether goroutines may have to wait for a processor.
func (t *Throttle) isBusy() bool {
	if t.samples == nil {
		t.samples = []metrics.Sample{{Name: "/sched/goroutines/running:goroutines"}, {Name: "/sched/goroutines/runnable:goroutines"}}
	}
	metrics.Read(t.samples)
	return t.samples[0].Value.Uint64()+t.samples[1].Value.Uint64() >= uint64(max(runtime.GOMAXPROCS(0), 2))
}

// Write discards b and yields.
func (t *Throttle) Write(b []byte) (int, error) {
	t.Yield()
	return len(b), nil
}
